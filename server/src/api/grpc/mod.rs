//! The gRPC protocol around the services: routing, deadlines, counting and grpc-go's errors.

mod call;
pub(crate) mod grpc_go;
mod health_list;
pub(crate) mod response;
pub(crate) mod router;
mod service_table;
mod throttle;
mod unary;
