//! The part that all certificate verifiers share.

/// Implements the methods with which a rustls verifier checks that the peer holds its certificate's private key. The
/// verifier needs an `algorithms` field. The argument is `rustls::crypto`, or a module with the same functions.
#[macro_export]
macro_rules! verify_signatures_with {
    ($($module:ident)::+) => {
        $crate::verify_signatures_with!($($module)::+, verify_tls12_signature);
        $crate::verify_signatures_with!($($module)::+, verify_tls13_signature);

        fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
    ($($module:ident)::+, $method:ident) => {
        fn $method(
            &self,
            message: &[u8],
            certificate: &rustls::pki_types::CertificateDer<'_>,
            signature: &rustls::DigitallySignedStruct,
        ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
            $($module)::+::$method(message, certificate, signature, &self.algorithms)
        }
    };
}
