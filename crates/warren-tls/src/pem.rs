//! Reads certificates and keys from PEM files. File sizes are limited, and errors include the file's path.

use std::fs;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use warren_types::text::{EncodingError, strip_bom};

/// Maximum size of a certificate, key or secret file.
const FILE_MAX_BYTES: u64 = 1024 * 1024;

/// An error returned when a certificate or key file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct FileError {
    /// The file.
    pub path: PathBuf,
    /// A description of the problem.
    pub reason: String,
}

fn file_error(path: &Path, reason: impl ToString) -> FileError {
    FileError { path: path.to_owned(), reason: reason.to_string() }
}

/// Reads a certificate, key or secret file. Blocks the calling thread.
///
/// # Errors
/// Returns [`FileError`] if the file cannot be read or is larger than 1 MiB.
pub(crate) fn read_small_file(path: &Path) -> Result<Vec<u8>, FileError> {
    let file = fs::File::open(path).map_err(|error| file_error(path, error))?;
    let mut bytes = Vec::new();
    file.take(FILE_MAX_BYTES + 1).read_to_end(&mut bytes).map_err(|error| file_error(path, error))?;
    if bytes.len() as u64 > FILE_MAX_BYTES {
        return Err(file_error(path, "the file is larger than 1 MiB"));
    }
    Ok(bytes)
}

/// Decodes a PEM file. Concatenated files can have a byte-order mark before each part, which would hide that part from the
/// parser. Comments may be in any encoding, and the parser rejects a replacement character anywhere else.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    Ok(String::from_utf8_lossy(&strip_bom(bytes)?).replace('\u{feff}', ""))
}

/// Parses the certificates in a PEM file's `bytes`, and returns them in order.
///
/// # Errors
/// Returns [`FileError`] if the file contains no certificate or a malformed one.
pub(crate) fn read_certificates(
    path: &Path,
    bytes: &[u8],
) -> Result<Vec<CertificateDer<'static>>, FileError> {
    let text = decode(bytes).map_err(|error| file_error(path, error))?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let certificates = certificates.map_err(|error| file_error(path, format!("invalid PEM: {error}")))?;
    if certificates.is_empty() {
        return Err(file_error(path, "contains no certificate (-----BEGIN CERTIFICATE-----)"));
    }
    Ok(certificates)
}

/// Parses the first private key in a PEM file's `bytes`. The key must be unencrypted, in PKCS#8, PKCS#1 or
/// SEC1 format.
///
/// # Errors
/// Returns [`FileError`] if the file contains no such key.
pub(crate) fn read_key(path: &Path, bytes: &[u8]) -> Result<PrivateKeyDer<'static>, FileError> {
    let text = decode(bytes).map_err(|error| file_error(path, error))?;
    PrivateKeyDer::from_pem_slice(text.as_bytes())
        .map_err(|error| file_error(path, format!("contains no unencrypted private key: {error}")))
}

/// Parses a PEM file's `bytes` as CA certificates.
///
/// # Errors
/// Returns [`FileError`] if the file contains no certificate, or one that is not usable as a CA.
pub(crate) fn read_ca_certificates(path: &Path, bytes: &[u8]) -> Result<RootCertStore, FileError> {
    let mut roots = RootCertStore::empty();
    for certificate in read_certificates(path, bytes)? {
        roots.add(certificate).map_err(|error| file_error(path, error))?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_part_of_a_concatenated_file_is_read() {
        let part = "\u{feff}-----BEGIN CERTIFICATE-----\r\nAQID\r\n-----END CERTIFICATE-----\r\n";
        let with_latin1_comment = [part.as_bytes(), b"# Z\xfcrich\r\n", part.as_bytes()].concat();
        let utf16: Vec<u8> = part.repeat(2).encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [with_latin1_comment, utf16] {
            let found = read_certificates(Path::new("ca.pem"), &bytes).unwrap();
            assert_eq!(found, vec![CertificateDer::from(vec![1_u8, 2, 3]); 2]);
        }
    }
}
