//! Gristmill's TLS, alongside the service's own TLS with the provider that its features select.

use std::path::Path;
use std::sync::Arc;

use gristmill::{Certificates, ClusterActor, ClusterConfig};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection};

use crate::shop::{Account as _, AccountClient, Amount};
use crate::{Ledger, Outcome};

pub async fn between_nodes(certificates: &Path) -> Outcome {
    let config = || ClusterConfig::builder("shop").certificates(Certificates::new(certificates, "shop.internal"));
    let (_member, member) = ClusterActor::start_member(config().kind(Ledger::kind(Ledger::default)).build()?).await?;
    let (_client, client) = ClusterActor::start_client(config().seeds([member.address().clone()]).build()?).await?;
    assert_eq!(AccountClient::new(&client, "alice").deposit(Amount { cents: 100 }).await?.cents, 100);
    Ok(())
}

pub fn of_the_service(certificates: &Path) -> Outcome {
    assert!(CryptoProvider::get_default().is_none(), "Gristmill has installed a default provider");
    let [authority, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|file| certificates.join(file));

    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority)?)?;
    let client = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let chain = vec![CertificateDer::from_pem_file(&certificate)?];
    let server = ServerConfig::builder().with_no_client_auth();
    let server = server.with_single_cert(chain, PrivateKeyDer::from_pem_file(&key)?)?;
    let mut client = ClientConnection::new(Arc::new(client), "shop.internal".try_into()?)?;
    let mut server = ServerConnection::new(Arc::new(server))?;
    for _ in 0..3 {
        let mut request = Vec::new();
        let mut response = Vec::new();
        if client.write_tls(&mut request)? > 0 {
            server.read_tls(&mut request.as_slice())?;
            server.process_new_packets()?;
        }
        if server.write_tls(&mut response)? > 0 {
            client.read_tls(&mut response.as_slice())?;
            client.process_new_packets()?;
        }
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());

    #[cfg(feature = "ring")]
    {
        use gristmill_grpc::tonic::transport::{Identity, Server, ServerTlsConfig};
        let identity = Identity::from_pem(std::fs::read(certificate)?, std::fs::read(key)?);
        Server::builder().tls_config(ServerTlsConfig::new().identity(identity))?;
    }
    Ok(())
}
