//! Chooses the node ports for one write of a Service.
//!
//! Invariant: after a success, every node port that the old Service lacks has been taken for this
//! write, so a write that fails later can release those ports.
//!
//! Must not know: how the allocated ports are stored.

use std::collections::{BTreeSet, HashMap, HashSet};

use api_base::status::{FieldErrors, FieldPath, Status};
use api_base::tables::read::{integer, items, text};
use api_base::validation::at::At;
use registry::PortRange;
use schema::Value;

use super::service_type::{wants_health_port, wants_ports};
use super::validation::validate_load_balancer_update;

/// Compat: a dry run reports placeholders that count up from this number, or from the highest port
/// that the request has taken.
const DRY_RUN_BASE: i64 = 32_768;

/// The state of one attempt to choose node ports.
pub(super) struct PortChoice<'a> {
    range: PortRange,
    candidates: Box<dyn Iterator<Item = u16>>,
    taken: &'a mut BTreeSet<u16>,
    /// The highest port that this attempt has taken.
    highest: Option<i64>,
    dry_run: bool,
}

#[derive(Debug, thiserror::Error)]
enum PortError {
    #[error("provided port is not in the valid range. The range of valid ports is {0}")]
    OutsideRange(PortRange),
    #[error("provided port is already allocated")]
    Taken,
    #[error("range is full")]
    Full,
}

impl<'a> PortChoice<'a> {
    pub(super) fn new(
        range: PortRange,
        taken: &'a mut BTreeSet<u16>,
        random: u64,
        dry_run: bool,
    ) -> Self {
        let candidates = Box::new(range.candidates(random));
        Self { range, candidates, taken, highest: None, dry_run }
    }

    /// Returns the Service with all its node ports filled in, and marks them as taken.
    pub(super) fn assign(mut self, service: &Value, old: Option<&Value>) -> Result<Value, Status> {
        let numbers = match old {
            None => self.choose_for_create(service)?,
            Some(old) => self.choose_for_update(service, old)?,
        };
        let mut assigned = service.clone();
        for (index, number) in numbers.into_iter().enumerate().filter(|(_, it)| *it != 0) {
            assigned["spec"]["ports"][index]["nodePort"] = number.into();
        }
        if wants_health_port(service) {
            assigned["spec"]["healthCheckNodePort"] = self.choose_health_port(service, old)?.into();
        }
        Ok(assigned)
    }

    /// Chooses the node ports of a new Service. Entries with the same `port`, such as TCP and UDP
    /// for DNS, share a node port unless they request different ones.
    fn choose_for_create(&mut self, service: &Value) -> Result<Vec<i64>, Status> {
        let ports = items(service, "spec.ports").iter();
        let pairs = ports.map(|it| (integer(it, "port"), integer(it, "nodePort")));
        let first_requests: HashMap<_, _> = pairs.clone().rev().filter(|it| it.1 != 0).collect();
        let (mut shared, mut numbers) = (HashMap::new(), Vec::new());
        for (index, (port, requested)) in pairs.enumerate() {
            numbers.push(match shared.get(&port).copied() {
                _ if requested == 0 && !wants_ports(service) => 0,
                Some(number) if requested == 0 || requested == number => number,
                Some(_) => self.take_for_entry(service, index, requested)?,
                None => {
                    let requested = first_requests.get(&port).copied().unwrap_or(0);
                    let number = self.take_for_entry(service, index, requested)?;
                    shared.insert(port, number);
                    number
                }
            });
        }
        Ok(numbers)
    }

    fn choose_for_update(&mut self, service: &Value, old: &Value) -> Result<Vec<i64>, Status> {
        let before = items(old, "spec.ports").iter().map(|it| integer(it, "nodePort"));
        let mut held: HashSet<i64> = before.collect();
        let (mut seen, mut numbers) = (HashSet::new(), Vec::new());
        for (index, port) in items(service, "spec.ports").iter().enumerate() {
            let (protocol, mut number) = (text(port, "protocol"), integer(port, "nodePort"));
            let is_new = if number == 0 { wants_ports(service) } else { held.insert(number) };
            if is_new {
                number = self.take_for_entry(service, index, number)?;
            }
            if number != 0 && !seen.insert((protocol, number)) {
                return Err(Status::unknown(format!(
                    "duplicate nodePort: {{{protocol} {number}}}"
                )));
            }
            numbers.push(number);
        }
        Ok(numbers)
    }

    fn choose_health_port(&mut self, service: &Value, old: Option<&Value>) -> Result<i64, Status> {
        let requested = integer(service, "spec.healthCheckNodePort");
        let old = old.filter(|old| wants_health_port(old));
        if old.is_some_and(|old| integer(old, "spec.healthCheckNodePort") == requested) {
            return Ok(requested);
        }
        self.take(requested).map_err(|error| {
            let Some(old) = old else {
                let which = if requested == 0 { "a" } else { "requested" };
                return Status::internal(format!(
                    "failed to allocate {which} HealthCheck NodePort {requested}: {error}"
                ));
            };
            // The port is immutable, so it does not matter why the new port is unavailable.
            let (mut errors, new, old) = (FieldErrors::new(), At::root(service), At::root(old));
            validate_load_balancer_update(&new.at("spec"), &old.at("spec"), &mut errors);
            super::reject(service, errors)
        })
    }

    fn take_for_entry(&mut self, service: &Value, index: usize, port: i64) -> Result<i64, Status> {
        self.take(port).map_err(|error| {
            if port == 0 {
                return Status::internal(format!("failed to allocate a nodePort: {error}"));
            }
            let (mut errors, spec) = (FieldErrors::new(), FieldPath::new("spec"));
            let path = spec.child("ports").index(index).child("nodePort");
            errors.invalid(&path, port, error.to_string());
            super::reject(service, errors)
        })
    }

    /// Takes the requested port, or any free port if the request is 0. Compat: a dry run does not
    /// check the range.
    fn take(&mut self, requested: i64) -> Result<i64, PortError> {
        let number = match u16::try_from(requested) {
            Ok(0) if self.dry_run => self.highest.unwrap_or(DRY_RUN_BASE) + 1,
            Ok(0) => {
                self.candidates.find(|it| self.taken.insert(*it)).ok_or(PortError::Full)?.into()
            }
            Ok(port) if self.dry_run || self.range.ports().contains(&port) => {
                self.taken.insert(port).then_some(requested).ok_or(PortError::Taken)?
            }
            _ if self.dry_run => requested,
            _ => return Err(PortError::OutsideRange(self.range)),
        };
        self.highest = self.highest.max(Some(number));
        Ok(number)
    }
}
