//! Conversions that a write needs on its way: for owners of fields in other versions, for admission
//! in an equivalent version, and for the answer.
//!
//! The code that merges and compares objects cannot wait for a webhook. `with_conversions` runs it
//! until it needs a conversion, calls the webhook, and runs it again with the result at hand.
//!
//! Invariant: no thread waits for a webhook, and a run that missed a conversion is discarded.

use std::cell::RefCell;

use schema::Value;

use super::ConversionError;
use crate::registry::served_resource::ServedResource;
use crate::status::Status;

/// A write needs four conversions for each version that has field owners, and three more.
const CONVERSIONS_MAX: usize = 100;

/// An object, and the `apiVersion` that it is wanted in.
type ConversionRequest = (Value, String);

#[derive(Default)]
struct ConversionResults {
    known: Vec<(ConversionRequest, Result<Value, ConversionError>)>,
    /// The first conversion that the present run missed.
    missing: Option<ConversionRequest>,
}

tokio::task_local! {
    static RESULTS: RefCell<ConversionResults>;
}

impl ServedResource {
    /// Whether a webhook converts between the versions of this resource.
    pub(crate) fn has_converter(&self) -> bool {
        self.custom.as_ref().is_some_and(|rules| rules.versions.converter.is_some())
    }

    /// Runs a step that may convert objects of this resource. The step runs once unless it needs
    /// the webhook; it must need the same conversions in every run.
    pub(crate) async fn with_conversions<T>(&self, mut step: impl FnMut() -> T) -> T {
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
            let converted = Box::pin(rules.versions.reshape(&mut object, &request.1)).await;
            results.known.push((request, converted.map(|()| object[0].take())));
        }
    }

    /// Converts a custom object to this version; returns built-in objects as they are. Call it
    /// inside `with_conversions`.
    ///
    /// *Errors*: the webhook failed.
    pub(crate) fn convert_custom(&self, mut object: Value) -> Result<Value, ConversionError> {
        let Some(rules) = &self.custom else { return Ok(object) };
        if !object.is_object() || object["apiVersion"] == rules.api_version {
            return Ok(object);
        }
        // Only the empty state before a creation has no version.
        if !self.has_converter() || object["apiVersion"].is_null() {
            object["apiVersion"] = rules.api_version.as_str().into();
            return Ok(object);
        }
        let request = (object, rules.api_version.clone());
        let found = RESULTS.try_with(|results| {
            let ConversionResults { known, missing } = &mut *results.borrow_mut();
            let found = known.iter().find(|(asked, _)| *asked == request);
            if found.is_none() {
                missing.get_or_insert(request);
            }
            found.map(|(_, result)| result.clone())
        });
        found.ok().flatten().unwrap_or(Err(ConversionError::Pending))
    }

    /// Returns what a reader gets after this object was written: the stored version of a custom
    /// resource may drop fields and add defaults.
    pub(crate) async fn read_back(&self, object: Value) -> Result<Value, Status> {
        let Some(rules) = self.custom.as_ref().filter(|rules| !rules.is_stored()) else {
            return Ok(object);
        };
        let (versions, mut object) = (&rules.versions, [object]);
        let there_and_back = Box::pin(async {
            versions.convert(&mut object, &versions.stored).await?;
            versions.decode(&mut object, &rules.api_version).await
        });
        there_and_back.await.map_err(Status::unknown)?;
        Ok(object[0].take())
    }
}
