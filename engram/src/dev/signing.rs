//! Gives the controllers of `engram dev` their CA and their token key from the API server's
//! certificate folder. They follow these files as the API server does.

use std::path::Path;

use apiserver::serve::pki;
use controllers::access::certificates::Signers;
use credentials::reload::{FileError, FileReader, PairFiles, Reloading};
use credentials::{Certificate, pem};

/// Sets the root CA, the token key and the signers of the controllers.
pub(super) fn follow_folder(
    folder: &Path,
    options: &mut controllers::Options,
) -> Result<(), FileError> {
    let token_key = pki::token_key_file(folder);
    options.token_key = Some(Reloading::new(move |reader| reader.read_signing_key(&token_key))?);
    let (ca, serving) = (pki::pair_files(folder, "ca"), pki::pair_files(folder, "apiserver"));
    let signer = ca.clone();
    let signer = Reloading::new(move |reader| reader.read_authority(&signer))?;
    options.signers = Signers::from_authority(&signer);
    options.root_ca_pem = Some(Reloading::new(move |reader| read_root_ca(reader, &ca, &serving))?);
    Ok(())
}

/// Returns the certificates with which pods verify the API server: those of the folder's CA file,
/// and the serving chain if another CA has signed it.
fn read_root_ca(
    reader: &mut FileReader,
    ca: &PairFiles,
    serving: &PairFiles,
) -> Result<String, FileError> {
    // The API server also ignores a new CA until its key is in place.
    reader.read_authority(ca)?;
    let mut trusted = pem::certificates(&reader.read(&ca.certificate)?).unwrap_or_default();
    let chain = reader.read_pair(serving)?.cert;
    let [leaf, signer] = [&chain, &trusted].map(|all| Certificate::from_der(all.first()?));
    if !leaf.zip(signer).is_some_and(|(leaf, signer)| leaf.is_signed_by(&signer)) {
        trusted.extend(chain);
    }
    Ok(trusted.iter().map(|der| pem::encode("CERTIFICATE", der)).collect())
}
