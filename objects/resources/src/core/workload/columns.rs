//! Table columns that several workload kinds share.

use api_base::tables::columns::Column;
use api_base::tables::read::{integer, join_container_field, selector};
use serde_json::json;

pub(crate) const CONTAINERS: Column =
    Column::string("Containers", "The names of the containers.", |object, _| {
        join_container_field(object, "spec.template", "name")
    })
    .wide();

pub(crate) const IMAGES: Column =
    Column::string("Images", "The images of the containers.", |object, _| {
        join_container_field(object, "spec.template", "image")
    })
    .wide();

pub(crate) const SELECTOR: Column =
    Column::string("Selector", "The label selector for the pods.", |object, _| {
        json!(selector(object, "spec.selector"))
    })
    .wide();

pub(crate) const DESIRED: Column =
    Column::integer("Desired", "The desired number of pods.", |object, _| {
        json!(integer(object, "spec.replicas"))
    });

pub(crate) const CURRENT: Column =
    Column::integer("Current", "The current number of pods.", |object, _| {
        json!(integer(object, "status.replicas"))
    });

pub(crate) const READY: Column =
    Column::integer("Ready", "The number of ready pods.", |object, _| {
        json!(integer(object, "status.readyReplicas"))
    });

pub(crate) const READY_OF_DESIRED: Column =
    Column::string("Ready", "The number of ready pods and of desired pods.", |o, _| {
        json!(format!("{}/{}", integer(o, "status.readyReplicas"), integer(o, "spec.replicas")))
    });
