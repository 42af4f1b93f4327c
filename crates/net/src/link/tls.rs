//! The TLS of a link, which gives both ends a secret channel and a name for it, but authenticates nobody.
//!
//! The node presents a raw Ed25519 key (RFC 7250) that it made at its first TLS handshake, and any key is accepted. The
//! proofs of the peer secret that follow cover the [channel binding](channel_binding), which two connections never share.
//! No frame but those of that handshake may be sent before the proofs are checked.

use super::{Link, poll_receive};
use crate::peer::{invalid, nonce};
use crate::tls::TlsSession;
use core::future::poll_fn;
use core::task::{Poll, ready};
use ringfort_wire::hello::ChannelBinding;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::{cipher_suite, default_provider, kx_group, sign};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, NoServerSessionStorage};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, ServerConfig, ServerConnection, SignatureScheme,
};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

/// The exporter's label for the channel binding `tls-exporter` (RFC 9266, section 2).
const EXPORTER_LABEL: &[u8] = b"EXPORTER-Channel-Binding";
/// The PKCS #8 form of an Ed25519 private key, up to its 32 random bytes (RFC 8410, section 7).
const ED25519_PKCS8_PREFIX: [u8; 16] =
    [0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20];

/// Starts TLS for the side that connects to `node`. An IP address is not sent as a server name.
pub(super) fn client(node: IpAddr) -> io::Result<TlsSession> {
    static CONFIG: OnceLock<Arc<ClientConfig>> = OnceLock::new();
    let connection = ClientConnection::new(once(&CONFIG, client_config)?, ServerName::from(node));
    Ok(TlsSession::of(connection.map_err(io::Error::other)?.into()))
}

/// Starts TLS for the node that accepts a connection.
pub(super) fn server() -> io::Result<TlsSession> {
    static CONFIG: OnceLock<Arc<ServerConfig>> = OnceLock::new();
    let connection = ServerConnection::new(once(&CONFIG, server_config)?);
    Ok(TlsSession::of(connection.map_err(io::Error::other)?.into()))
}

/// Completes the TLS handshake of a link, and returns its channel binding. Returns `None` for a link without TLS.
pub(super) async fn channel_binding(link: &mut Link) -> io::Result<Option<ChannelBinding>> {
    poll_fn(move |cx| {
        let stream = &mut link.0;
        loop {
            ready!(stream.poll_flush(cx))?;
            let Some(tls) = &mut stream.tls else { return Poll::Ready(Ok(None)) };
            let tls = tls.get_mut();
            if !tls.is_handshaking() {
                return Poll::Ready(tls.export(EXPORTER_LABEL).map(Some));
            }
            ready!(poll_receive(cx, &stream.tcp, tls))?;
        }
    })
    .await
}

/// Returns the value of `cell`, and makes it first if there is none. After a failure, the next call tries again.
fn once<T>(cell: &OnceLock<Arc<T>>, make: fn() -> io::Result<T>) -> io::Result<Arc<T>> {
    if let Some(value) = cell.get() {
        return Ok(Arc::clone(value));
    }
    let value = Arc::new(make()?);
    Ok(Arc::clone(cell.get_or_init(|| value)))
}

/// Both ends are Ringfort, so there is one cipher suite and one group, and nothing to negotiate.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        cipher_suites: vec![cipher_suite::TLS13_AES_128_GCM_SHA256],
        kx_groups: vec![kx_group::X25519],
        ..default_provider()
    })
}

fn client_config() -> io::Result<ClientConfig> {
    let provider = provider();
    let verifier = AnyRawKey(provider.signature_verification_algorithms);
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    // Without resumption there is no early data either.
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn server_config() -> io::Result<ServerConfig> {
    let private = PrivatePkcs8KeyDer::from([&ED25519_PKCS8_PREFIX[..], &nonce()?].concat());
    let key = sign::any_eddsa_type(&private).map_err(io::Error::other)?;
    let public = key.public_key().ok_or_else(|| invalid("the TLS key has no public part"))?.to_vec();
    let key = CertifiedKey::new(vec![CertificateDer::from(public)], key);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(Arc::new(key))));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

/// Accepts every raw Ed25519 key whose owner has signed the handshake.
#[derive(Debug)]
struct AnyRawKey(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyRawKey {
    fn verify_server_cert(
        &self,
        _key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(rustls::PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if signature.scheme != SignatureScheme::ED25519 {
            return Err(rustls::PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
        }
        let key = SubjectPublicKeyInfoDer::from(key.as_ref());
        verify_tls13_signature_with_raw_key(message, &key, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
