//! `gristmill-grpc`.

use crate::type_of;

const _: () = {
    use gristmill_grpc::Gateway;
    fn new(cluster: &gristmill::ClusterContext) {
        type_of(&Gateway::new(cluster)).is::<Gateway>();
    }
    fn service<C: gristmill::calls::ProtoService>(this: Gateway) {
        type_of(&Gateway::service::<C>(this)).is::<Gateway>();
    }
    fn metadata<T: gristmill::calls::MetadataValue + 'static>(
        this: Gateway,
        key: gristmill::calls::MetadataKey<T>,
        value: impl Fn(&axum::http::request::Parts) -> Option<T> + Send + Sync + 'static,
    ) {
        type_of(&Gateway::metadata::<T>(this, key, value)).is::<Gateway>();
    }
    fn header<T: gristmill::calls::MetadataValue + 'static>(
        this: Gateway,
        key: gristmill::calls::MetadataKey<T>,
        name: &str,
    ) {
        type_of(&Gateway::header::<T>(this, key, name)).is::<Gateway>();
    }
    fn message_limit(this: Gateway, bytes: usize) {
        type_of(&Gateway::message_limit(this, bytes)).is::<Gateway>();
    }
    fn routes(this: Gateway) {
        type_of(&Gateway::routes(this)).is::<Result<tonic::service::Routes, gristmill_grpc::GatewayError>>();
    }
};

const _: () = {
    use gristmill_grpc::GatewayError;
    fn public_fields(this: &GatewayError) {
        if let GatewayError::Ambiguous(field_0, field_1) = this {
            type_of(field_0).is::<&'static str>();
            type_of(field_1).is::<&'static str>();
        }
        if let GatewayError::Reserved(field_0) = this {
            type_of(field_0).is::<&'static str>();
        }
        if let GatewayError::Descriptors(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let GatewayError::InvalidHeader(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};
