//! Tests of decoding, patches and the published schemas.

mod cost_limits;
mod decode_json;
mod decode_yaml;
mod patch_depth;
mod patches;
mod published_documents;
mod published_objects;
