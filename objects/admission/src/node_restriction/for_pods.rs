//! Checks the requests that a node makes on behalf of its pods: tokens and certificates, which must
//! be for audiences and signers that the pod refers to.

use api_base::access::action::{ActedOn, Action};
use api_base::status::{Status, aggregated, quoted};
use registry::object;
use schema::Value;

use super::{MIRROR, NodeRejection, RequestingNode};

/// The in-tree volume types that were migrated to CSI, each with its CSI driver.
const MIGRATED: [(&str, &str); 7] = [
    ("awsElasticBlockStore", "ebs.csi.aws.com"),
    ("azureDisk", "disk.csi.azure.com"),
    ("azureFile", "file.csi.azure.com"),
    ("cinder", "cinder.csi.openstack.org"),
    ("gcePersistentDisk", "pd.csi.storage.gke.io"),
    ("portworxVolume", "pxd.portworx.com"),
    ("vsphereVolume", "csi.vsphere.vmware.com"),
];

fn list<'v>(value: &'v Value, field: &str) -> impl Iterator<Item = &'v Value> {
    value[field].as_array().into_iter().flatten()
}

fn text<'v>(value: &'v Value, field: &str) -> &'v str {
    value[field].as_str().unwrap_or_default()
}

/// Returns the CSI driver of a persistent volume or of a pod's inline volume.
fn driver(volume: &Value) -> Option<&str> {
    let own = volume["csi"]["driver"].as_str();
    own.or_else(|| MIGRATED.iter().find(|(kind, _)| !volume[*kind].is_null()).map(|it| it.1))
}

impl RequestingNode<'_> {
    /// Checks that a requested token is bound to a pod that runs on the node.
    pub(super) fn token(&self) -> Result<(), NodeRejection> {
        let request = self.new.unwrap_or(&Value::Null);
        let bound = &request["spec"]["boundObjectRef"];
        if (text(bound, "apiVersion"), text(bound, "kind")) != ("v1", "Pod")
            || text(bound, "name").is_empty()
        {
            return Err("node requested token not bound to a pod".to_owned().into());
        }
        let uid = text(bound, "uid");
        if uid.is_empty() {
            return Err("node requested token with a pod binding without a uid".to_owned().into());
        }
        let namespace = &self.request.target.namespace;
        let pod = self.peek("pods", Some(namespace), text(bound, "name"))?;
        if uid != object::text(&pod, "uid") {
            let reason = format!(
                "the UID in the bound object reference ({uid}) does not match the UID in record. \
                 The object might have been deleted and then recreated"
            );
            return Err(reason.into());
        }
        if pod["spec"]["nodeName"] != self.name {
            let reason = "node requested token bound to a pod scheduled on a different node";
            return Err(reason.to_owned().into());
        }
        self.audience(&pod, &request["spec"]["audiences"])
    }

    /// Checks that the token's audience is requested by the pod or by the CSI driver of one of its
    /// volumes, or that the node is authorized for that audience.
    fn audience(&self, pod: &Value, audiences: &Value) -> Result<(), NodeRejection> {
        let audience = match audiences.as_array().map_or(&[][..], Vec::as_slice) {
            [] => "",
            [one] => one.as_str().unwrap_or_default(),
            _ => return Err("node may only request 0 or 1 audiences".to_owned().into()),
        };
        let (mut missing, mut unknown) = (Vec::new(), None);
        for volume in list(&pod["spec"], "volumes") {
            let mut tokens = list(&volume["projected"], "sources")
                .map(|source| &source["serviceAccountToken"])
                .filter(|token| token.is_object());
            if tokens.any(|token| text(token, "audience") == audience) {
                return Ok(());
            }
            match self.driver_requests_audience(pod, volume, audience) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(NodeRejection::Other(status)) if status.code != 404 => unknown = Some(status),
                Err(NodeRejection::Other(status)) => missing.push(status.message),
                Err(NodeRejection::Forbidden(reason)) => missing.push(reason),
            }
        }
        if let Some(status) = unknown {
            return Err(NodeRejection::Other(status));
        }
        let (user, account) = (&self.request.context.user.name, &self.request.target.name);
        if let Some(missing) = aggregated(missing) {
            return Err(format!("error validating audience {}: {missing}", quoted(audience)).into());
        }
        if self.is_authorized("request-serviceaccounts-token-audience", audience, account) {
            return Ok(());
        }
        let audience = quoted(audience);
        Err(format!("{user} is not authorized to request tokens for audience {audience}").into())
    }

    /// Returns whether a volume's CSI driver requests tokens for this audience.
    fn driver_requests_audience(
        &self,
        pod: &Value,
        volume: &Value,
        audience: &str,
    ) -> Result<bool, NodeRejection> {
        let claim = match &volume["persistentVolumeClaim"]["claimName"] {
            Value::String(name) => Some(name.clone()),
            _ if volume["ephemeral"]["volumeClaimTemplate"].is_object() => {
                Some(format!("{}-{}", object::text(pod, "name"), text(volume, "name")))
            }
            _ => None,
        };
        let volume = match claim {
            None => volume.clone(),
            Some(claim) => {
                let namespace = object::text(pod, "namespace");
                let claim = self.peek("persistentvolumeclaims", Some(namespace), &claim)?;
                let name = text(&claim["spec"], "volumeName");
                self.peek("persistentvolumes", None, name)?["spec"].take()
            }
        };
        let Some(driver) = driver(&volume) else { return Ok(false) };
        let driver = self.peek_in("storage.k8s.io", "csidrivers", None, driver)?;
        let mut requests = list(&driver["spec"], "tokenRequests");
        Ok(requests.any(|request| text(request, "audience") == audience))
    }

    /// Returns whether the node is authorized to perform this verb on the named resource.
    fn is_authorized(&self, verb: &str, resource: &str, name: &str) -> bool {
        let context = self.request.context;
        let group = self.request.target.resource.group();
        let namespace = &self.request.target.namespace;
        let objects = ActedOn { group, resource, namespace, name, ..ActedOn::default() };
        let authorizers = context.authorizers.as_ref();
        let (action, version) =
            (Action::on(&context.user, verb, objects), &self.request.target.resource.facts.version);
        authorizers.is_some_and(|them| them.verdict_for_version(&action, version).is_allowed)
    }

    /// Checks that a PodCertificateRequest is for a pod that runs on the node, and for a signer
    /// that the pod refers to.
    pub(super) fn pod_certificate(&self) -> Result<(), NodeRejection> {
        let Some(request) = self.new.filter(|_| self.request.old.is_none()) else {
            let operation = if self.new.is_some() { "UPDATE" } else { "DELETE" };
            return Err(format!("unexpected operation {operation}").into());
        };
        let (spec, namespace) = (&request["spec"], &self.request.target.namespace);
        let [node_name, pod_name, account] =
            ["nodeName", "podName", "serviceAccountName"].map(|field| text(spec, field));
        if node_name != self.name {
            let (named, own) = (quoted(node_name), quoted(self.name));
            let reason = format!(
                "PodCertificateRequest.Spec.NodeName={named}, which is not the requesting node \
                 {own}"
            );
            return Err(reason.into());
        }
        let node = self.referenced_object("node", "nodes", None, node_name)?;
        let full = quoted(&format!("{namespace}/{pod_name}"));
        let uids = |object: &Value, field: &str| {
            (quoted(text(spec, field)), quoted(object::text(object, "uid")))
        };
        let (given, there) = uids(&node, "nodeUID");
        if given != there {
            return retryable_rejection(format!(
                "PodCertificateRequest for pod {full} names node UID {given}, inconsistent with \
                 the running node ({there})"
            ));
        }
        let pod = self.referenced_object("pod", "pods", Some(namespace), pod_name)?;
        let (given, there) = uids(&pod, "podUID");
        if given != there {
            return retryable_rejection(format!(
                "PodCertificateRequest for pod {full} contains pod UID ({given}) which differs \
                 from running pod {there}"
            ));
        }
        if pod["spec"]["nodeName"] != node_name {
            let node = quoted(node_name);
            let reason = format!(
                "pod {full} is not running on node {node} named in the PodCertificateRequest"
            );
            return Err(reason.into());
        }
        if !pod["metadata"]["annotations"][MIRROR].is_null() {
            return Err(format!("pod {full} is a mirror pod").into());
        }
        let of_pod = text(&pod["spec"], "serviceAccountName");
        if account != of_pod {
            let (given, there) = (quoted(account), quoted(of_pod));
            let reason = format!(
                "PodCertificateRequest for pod {full} contains serviceAccountName ({given}) that \
                 differs from running pod ({there})"
            );
            return Err(reason.into());
        }
        let there =
            self.referenced_object("service account", "serviceaccounts", Some(namespace), account)?;
        let (given, there) = uids(&there, "serviceAccountUID");
        if given != there {
            return retryable_rejection(format!(
                "PodCertificateRequest for pod {full} names service account UID {given}, which \
                 differs from the running service account ({there})"
            ));
        }
        self.signer(&pod, text(spec, "signerName"), account, &full)
    }

    fn signer(
        &self,
        pod: &Value,
        signer: &str,
        account: &str,
        full: &str,
    ) -> Result<(), NodeRejection> {
        let volumes = list(&pod["spec"], "volumes");
        let mut sources = volumes.flat_map(|volume| list(&volume["projected"], "sources"));
        // Compat: slashes become colons, because a role cannot name a resource that contains a
        // slash.
        let resource = signer.replace('/', ":");
        if sources.any(|source| source["podCertificate"]["signerName"] == signer)
            || self.is_authorized(
                "request-serviceaccounts-podcertificate-signer",
                &resource,
                account,
            )
        {
            return Ok(());
        }
        let signer = quoted(signer);
        let reason = format!(
            "pod {full} does not mount a podCertificate projected volume for signer {signer}"
        );
        Err(reason.into())
    }

    /// Looks up an object that the PodCertificateRequest refers to.
    fn referenced_object(
        &self,
        what: &str,
        plural: &str,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Value, NodeRejection> {
        self.peek(plural, namespace, name).or_else(|rejection| {
            let NodeRejection::Other(status) = rejection else { return Err(rejection) };
            let full = namespace.map_or(name.to_owned(), |it| format!("{it}/{name}"));
            let full = quoted(&full);
            retryable_rejection(format!(
                "while retrieving {what} {full} named in the PodCertificateRequest: {}",
                status.message
            ))
        })
    }
}

/// Returns a temporary rejection, which the node retries. Compat: the `Status` has no `reason`.
fn retryable_rejection<T>(reason: String) -> Result<T, NodeRejection> {
    Err(NodeRejection::Other(Status::unknown(reason)))
}
