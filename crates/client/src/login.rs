//! The login with which a tool authenticates. It is process-wide, like the TLS settings.

use std::string::FromUtf8Error;
use std::sync::OnceLock;

use crate::url::Url;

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

    /// The login of a URL, if it has one. If it has only a user, the password comes from the environment.
    pub(crate) fn of_url(url: &Url) -> Result<Option<Self>, FromUtf8Error> {
        let text = |bytes: &Option<Vec<u8>>| bytes.clone().map(String::from_utf8).transpose();
        let (user, password) = (text(&url.user)?, text(&url.password)?);
        Ok((user.is_some() || password.is_some()).then(|| Self {
            user: user.unwrap_or_else(|| DEFAULT_USER.to_owned()),
            password: password.or_else(|| std::env::var(PASSWORD).ok()).unwrap_or_default(),
            origin: Origin::Url,
        }))
    }

    /// Makes a URL's login that of the process. Only the first call has an effect.
    pub(crate) fn install(self) {
        OF_URL.get_or_init(|| self);
    }

    /// Whether the user is `default`.
    pub fn is_default_user(&self) -> bool {
        self.user == DEFAULT_USER
    }

    /// Says what to do after NOAUTH.
    pub fn advice() -> String {
        format!("set {PASSWORD}, and {USER} for a user other than {DEFAULT_USER}")
    }

    /// Says what may be wrong after WRONGPASS for the [current](Self::current) login.
    pub fn explain_refusal() -> String {
        Self::current().map_or_else(Self::advice, |login| login.possible_faults())
    }

    /// Says what may be wrong after WRONGPASS, which a server also answers for a user who is off.
    pub fn possible_faults(&self) -> String {
        match self.origin {
            Origin::Url => {
                "the user of the URL does not exist or is off, or the password is wrong".to_owned()
            }
            Origin::PasswordFile => {
                format!("the password in password_file is not accepted: {}", Self::advice())
            }
            Origin::Environment if self.is_default_user() => {
                format!("the password in {PASSWORD} is wrong; if the user {DEFAULT_USER} is off, set {USER}")
            }
            Origin::Environment => {
                format!("the user in {USER} does not exist or is off, or the password in {PASSWORD} is wrong")
            }
        }
    }
}
