//! `gristmill-http`.

use crate::type_of;

const _: () = {
    use gristmill_http::Api;
    fn new() {
        type_of(&Api::new()).is::<Api>();
    }
    fn metadata<T: gristmill::calls::MetadataValue + 'static>(
        this: Api,
        key: gristmill::calls::MetadataKey<T>,
        value: impl Fn(&axum::http::request::Parts) -> Option<T> + Send + Sync + 'static,
    ) {
        type_of(&Api::metadata::<T>(this, key, value)).is::<Api>();
    }
    fn body_limit(this: Api, bytes: usize) {
        type_of(&Api::body_limit(this, bytes)).is::<Api>();
    }
    fn end_streams_on(this: Api, signal: impl Future<Output = ()> + Send + 'static) {
        type_of(&Api::end_streams_on(this, signal)).is::<Api>();
    }
    fn router<S: Clone + Send + Sync + 'static>(this: &Api, cluster: &gristmill::ClusterContext) {
        type_of(&Api::router::<S>(this, cluster)).is::<axum::Router<S>>();
    }
    fn openapi(this: &Api, title: &str, version: &str) {
        type_of(&Api::openapi(this, title, version)).is::<serde_json::Value>();
    }
};

const _: () = {
    use gristmill_http::MountError;
    fn public_fields(this: &MountError) {
        if let MountError::Unknown { kind, method, .. } = this {
            type_of(kind).is::<&'static str>();
            type_of(method).is::<String>();
        }
        if let MountError::Internal { kind, method, .. } = this {
            type_of(kind).is::<&'static str>();
            type_of(method).is::<String>();
        }
        if let MountError::Duplicate { kind, method, .. } = this {
            type_of(kind).is::<&'static str>();
            type_of(method).is::<String>();
        }
    }
};
