//! The version conversions that a write needs: for field managers in other versions, for admission
//! in an equivalent version, and for the response.
//!
//! The code that merges and compares objects is synchronous and cannot wait for a webhook.
//! `with_conversions` runs that code until it needs a conversion, calls the webhook, and then runs
//! the code again with the result available.
//!
//! Invariant: no thread blocks on a webhook, and the result of a run that lacked a conversion is
//! discarded.

use std::cell::RefCell;

use api_base::status::Status;
use schema::Value;

use crate::custom::ConversionError;
use crate::served_resource::ServedResource;

/// The maximum number of conversions for one step of a write. A write needs four conversions for
/// each version that has field managers, plus three.
const CONVERSIONS_MAX: usize = 100;

/// An object and the `apiVersion` to convert it to.
type ConversionRequest = (Value, String);

#[derive(Default)]
struct ConversionResults {
    known: Vec<(ConversionRequest, Result<Value, ConversionError>)>,
    /// The first conversion that the current run needed but did not have.
    missing: Option<ConversionRequest>,
}

tokio::task_local! {
    static RESULTS: RefCell<ConversionResults>;
}

impl ServedResource {
    /// Returns whether a webhook converts between the versions of this resource.
    pub(crate) fn has_converter(&self) -> bool {
        self.custom.as_ref().is_some_and(|rules| rules.versions.converter.is_some())
    }

    /// Runs a step that may convert objects of this resource. The step runs only once unless it
    /// needs the webhook. The step must request the same conversions in every run.
    pub async fn with_conversions<T>(&self, mut step: impl FnMut() -> T) -> T {
        let Some(rules) = self.custom.as_ref().filter(|_| self.has_converter()) else {
            return step();
        };
        let mut results = ConversionResults::default();
        loop {
            let outcome;
            (outcome, results) =
                RESULTS.sync_scope(RefCell::new(results), || (step(), RESULTS.with(RefCell::take)));
            let missing = results.missing.take().filter(|_| results.known.len() < CONVERSIONS_MAX);
            let Some(request) = missing else { return outcome };
            let mut object = [request.0.clone()];
            let converted =
                Box::pin(rules.versions.convert_keeping_nulls(&mut object, &request.1)).await;
            results.known.push((request, converted.map(|()| object[0].take())));
        }
    }

    /// Converts a custom object to this version, and returns a built-in object unchanged. Must be
    /// called inside `with_conversions`.
    ///
    /// *Errors*: the webhook failed.
    pub(crate) fn convert_custom(&self, mut object: Value) -> Result<Value, ConversionError> {
        let Some(rules) = &self.custom else { return Ok(object) };
        if !object.is_object() || object["apiVersion"] == rules.api_version {
            return Ok(object);
        }
        // Only the empty object that stands for the state before a create has no version.
        if !self.has_converter() || object["apiVersion"].is_null() {
            object["apiVersion"] = rules.api_version.as_str().into();
            return Ok(object);
        }
        let request = (object, rules.api_version.clone());
        let found = RESULTS.try_with(|results| {
            let ConversionResults { known, missing } = &mut *results.borrow_mut();
            let found = known.iter().find(|(known_request, _)| *known_request == request);
            if found.is_none() {
                missing.get_or_insert(request);
            }
            found.map(|(_, result)| result.clone())
        });
        found.ok().flatten().unwrap_or(Err(ConversionError::Pending))
    }

    /// Converts a stored custom object to this version. Returns `None` if the definition no longer
    /// has the object's version.
    pub async fn convert_stored_custom(&self, object: Value) -> Result<Option<Value>, Status> {
        let version = object["apiVersion"].as_str().unwrap_or_default();
        let Some(rules) =
            self.custom.as_ref().filter(|it| it.versions.schemas.contains_key(version))
        else {
            return Ok(None);
        };
        let mut object = [object];
        rules.versions.decode(&mut object, &rules.api_version).await.map_err(Status::unknown)?;
        Ok(Some(object[0].take()))
    }

    /// Returns the object as a reader would see it after the write. Converting a custom object to
    /// its stored version may drop fields and add defaults.
    pub(crate) async fn read_back(&self, mut object: Value) -> Result<Value, Status> {
        let Some(rules) = &self.custom else { return Ok(object) };
        if rules.is_stored() {
            // A create drops the status, whose defaults a reader gets.
            rules.schema.add_defaults(&mut object);
            return Ok(object);
        }
        let (versions, mut object) = (&rules.versions, [object]);
        let round_trip = Box::pin(async {
            versions.convert(&mut object, &versions.stored).await?;
            versions.decode(&mut object, &rules.api_version).await
        });
        round_trip.await.map_err(Status::unknown)?;
        Ok(object[0].take())
    }
}
