//! Adds `spec.commonMetadata` to built objects and their pod templates. Keys that an object already has win.

use serde_json::Value;
use understudy_crds::CommonMetadata;

use super::Prepared;

pub(super) fn add(objects: &mut [Prepared], common: &CommonMetadata) {
    // Brokers and the supervisor write the EndpointSlices, so later changes would not reach them.
    for object in objects.iter_mut().filter(|object| object.resource.kind != "EndpointSlice") {
        for part in ["", "/spec/template", "/spec/jobTemplate", "/spec/jobTemplate/spec/template"] {
            if let Some(metadata) = object.value.pointer_mut(&format!("{part}/metadata")) {
                add_to(metadata, common);
            }
        }
    }
}

fn add_to(metadata: &mut Value, common: &CommonMetadata) {
    for (field, entries) in [("labels", &common.labels), ("annotations", &common.annotations)] {
        for (key, value) in entries {
            let slot = &mut metadata[field][key];
            if slot.is_null() {
                *slot = value.as_str().into();
            }
        }
    }
}
