//! Configures TLS for the client and peer traffic of an etcd cluster.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use etcd_client::{Certificate, ConnectOptions, TlsOptions};
use tempfile::TempDir;

use crate::store::Result;

/// Moves etcd's HTTP API to a separate port. If both APIs share a TLS port, etcd passes gRPC
/// through Go's HTTP server, which is slower than its gRPC server.
const HTTP_FLAG: &str = "--listen-client-http-urls";
const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";

/// One self-signed certificate, which all nodes present, and which all nodes and clients trust.
pub(super) struct Tls {
    certificate: Certificate,
    files: TempDir,
}

impl Tls {
    /// Generates a key and a certificate for the IP addresses of `nodes`, in files under `scratch`.
    pub(super) fn generate(scratch: &Path, nodes: &[SocketAddr]) -> Result<Tls> {
        let names = Vec::from_iter(nodes.iter().map(|node| node.ip().to_string()));
        let generated = rcgen::generate_simple_self_signed(names)?;
        let (pem, files) = (generated.cert.pem(), TempDir::new_in(scratch)?);
        fs::write(files.path().join(CERTIFICATE), &pem)?;
        fs::write(
            files.path().join(KEY),
            generated.signing_key.serialize_pem(),
        )?;
        let certificate = Certificate::from_pem(pem);
        Ok(Tls { certificate, files })
    }

    /// Converts the command of a node without TLS into that of a node with TLS. The node serves its
    /// HTTP API, which the benchmark does not use, at `http`.
    pub(super) fn node_command(&self, plain: &Command, http: SocketAddr) -> Command {
        let mut command = Command::new(plain.get_program());
        command.env_clear();
        for argument in plain.get_args() {
            match argument.to_str() {
                Some(text) => command.arg(text.replace("=http://", "=https://")),
                None => command.arg(argument),
            };
        }
        for (flag, file) in [
            ("--cert-file", CERTIFICATE),
            ("--key-file", KEY),
            ("--peer-cert-file", CERTIFICATE),
            ("--peer-key-file", KEY),
            ("--peer-trusted-ca-file", CERTIFICATE),
        ] {
            command.arg(flag).arg(self.files.path().join(file));
        }
        if has_http_flag(plain.get_program().as_ref()) {
            command.arg(format!("{HTTP_FLAG}=https://{http}"));
        }
        command
    }

    pub(super) fn client_options(&self) -> ConnectOptions {
        ConnectOptions::new().with_tls(TlsOptions::new().ca_certificate(self.certificate.clone()))
    }
}

/// Whether this release of etcd knows [`HTTP_FLAG`].
pub(super) fn has_http_flag(program: &Path) -> bool {
    let help = biglock_launcher::output(Command::new(program).arg("--help"));
    let mentions = |text: &Vec<u8>| String::from_utf8_lossy(text).contains(HTTP_FLAG);
    help.is_ok_and(|help| [help.stdout, help.stderr].iter().any(mentions))
}
