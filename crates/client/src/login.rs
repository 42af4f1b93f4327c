//! The login with which a tool authenticates. It is process-wide, like the TLS settings.

use std::sync::OnceLock;

/// The environment variable with the password of the [`USER`]. A server without passwords accepts any.
pub const PASSWORD: &str = "RINGFORT_PASSWORD";
/// The environment variable with the name of the user; `default` if it is not set or empty.
pub const USER: &str = "RINGFORT_USER";
const DEFAULT_USER: &str = "default";

static OF_URL: OnceLock<Login> = OnceLock::new();
static OF_PASSWORD_FILE: OnceLock<Login> = OnceLock::new();

/// The user and the password in the environment; `None` if it has neither.
pub fn login() -> Option<(String, String)> {
    match (std::env::var(USER).ok().filter(|user| !user.is_empty()), std::env::var(PASSWORD).ok()) {
        (None, None) => None,
        (user, password) => {
            Some((user.unwrap_or_else(|| DEFAULT_USER.to_owned()), password.unwrap_or_default()))
        }
    }
}

/// The arguments of AUTH.
#[derive(Clone)]
pub struct Login {
    /// The user's name.
    pub user: String,
    /// The user's password.
    pub password: String,
    origin: Origin,
}

#[derive(Clone, Copy)]
enum Origin {
    Url,
    Environment,
    PasswordFile,
}

impl Login {
    /// The login of the cluster's URL, else that of the environment, else that of the config's `password_file`.
    pub fn current() -> Option<Self> {
        let of_environment =
            || login().map(|(user, password)| Self { user, password, origin: Origin::Environment });
        OF_URL.get().cloned().or_else(of_environment).or_else(|| OF_PASSWORD_FILE.get().cloned())
    }

    /// Offers the content of `password_file` as the password of `default`. Only the first call has an effect.
    pub fn use_password_file(password: String) {
        OF_PASSWORD_FILE.get_or_init(|| Self {
            user: DEFAULT_USER.to_owned(),
            password,
            origin: Origin::PasswordFile,
        });
    }

    /// Takes the login of a URL. If that has only a user, the password comes from the environment.
    pub(crate) fn use_url(user: Option<String>, password: Option<String>) {
        if user.is_some() || password.is_some() {
            OF_URL.get_or_init(|| Self {
                user: user.unwrap_or_else(|| DEFAULT_USER.to_owned()),
                password: password.or_else(|| std::env::var(PASSWORD).ok()).unwrap_or_default(),
                origin: Origin::Url,
            });
        }
    }

    /// Says what to do after NOAUTH.
    pub fn advice() -> String {
        format!("set {PASSWORD}, and {USER} for a user other than {DEFAULT_USER}")
    }

    /// Says what may be wrong after WRONGPASS, which a server also answers for a user who is off.
    pub fn explain_refusal() -> String {
        match Self::current().map(|login| (login.origin, login.user == DEFAULT_USER)) {
            Some((Origin::Url, _)) => {
                "the user of the URL does not exist or is off, or the password is wrong".to_owned()
            }
            Some((Origin::PasswordFile, _)) => {
                format!("the password in password_file is not accepted: {}", Self::advice())
            }
            Some((Origin::Environment, false)) => {
                format!("the user in {USER} does not exist or is off, or the password in {PASSWORD} is wrong")
            }
            _ => {
                format!("the password in {PASSWORD} is wrong; if the user {DEFAULT_USER} is off, set {USER}")
            }
        }
    }
}
