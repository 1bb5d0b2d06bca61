//! Checks the flags that Engram cannot apply, but whose values can ask for a protection.

use anyhow::Result;
use values::release::{RELEASE, VERSION};

use crate::flags::{Flag, GivenFlags, WAIVER, checked, supported};

const SIGNER: &str = "service-account-signing-endpoint";

pub(super) const UNENFORCED_FLAGS: &[Flag] = &[
    supported(WAIVER, "the settings that may stay unenforced, as the error at startup names them"),
    checked(
        "feature-gates",
        "no gate is applied; switching off a gate that grants access stops the start",
    ),
    checked("emulated-version", "a version other than the served one stops the start"),
    checked(SIGNER, "stops the start, because tokens are signed with a key from a file"),
];

/// The features that give users, nodes or pods more rights while they are on, as they always are
/// in Engram. *Source*: the gates that Kubernetes 1.37 reads in its authenticators, authorizers,
/// admission plugins and default roles, and those for privileges of pods.
const GATES_THAT_GRANT: [&str; 14] = [
    "AllBeta",
    "AllowParsingUserUIDFromCertAuth",
    "AllowUnsafeMalformedObjectDeletion",
    "ComponentFlagz",
    "ConstrainedImpersonation",
    "DRAAdminAccess",
    "ExcludeAdmissionWebhookVirtualResources",
    "ImageVolume",
    "KubeletServiceAccountTokenForCredentialProviders",
    "MutatingAdmissionPolicy",
    "PodCertificateRequest",
    "ProcMountType",
    "RemoteRequestHeaderUID",
    "UserNamespacesSupport",
];

/// Rejects the values that ask for a protection, unless they are waived.
pub(super) fn check(given: &mut GivenFlags) -> Result<()> {
    if given.non_empty(SIGNER).is_some() {
        let problem = format!("--{SIGNER} is not supported: a key from a file signs the tokens");
        given.reject_unless_waived(SIGNER, &problem)?;
    }
    for entry in given.list("emulated-version") {
        if ![RELEASE, &VERSION[1..]].contains(&entry.trim_start_matches("kube=")) {
            let problem = format!("--emulated-version={entry} does not switch off newer features");
            given.reject_unless_waived("emulated-version", &problem)?;
        }
    }
    for gate in crate::gates::list_unmet(given) {
        if GATES_THAT_GRANT.contains(&&*gate.name) && !gate.is_switched_on {
            given.reject_unless_waived(&gate.name, &gate.warning)?;
        } else {
            given.warnings.push(gate.warning);
        }
    }
    Ok(())
}
