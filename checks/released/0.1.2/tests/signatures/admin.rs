//! `gristmill-admin`.

use crate::type_of;

const _: () = {
    use gristmill_admin::Admin;
    fn new(config: &gristmill::ClusterConfig) {
        type_of(&Admin::new(config)).is::<Admin>();
    }
    fn user(this: Admin, name: impl Into<String>, password: impl AsRef<str>, role: gristmill_admin::Role) {
        type_of(&Admin::user(this, name, password, role)).is::<Admin>();
    }
    fn login(
        this: Admin,
        login: impl Fn(&axum::http::request::Parts) -> Option<gristmill_admin::User> + Send + Sync + 'static,
    ) {
        type_of(&Admin::login(this, login)).is::<Admin>();
    }
    fn data_access(this: Admin, user: impl Into<String>) {
        type_of(&Admin::data_access(this, user)).is::<Admin>();
    }
    async fn serve(this: Admin, address: impl AsRef<str>) {
        type_of(&Admin::serve(this, address).await)
            .is::<Result<gristmill_admin::Server, gristmill_admin::AdminError>>();
    }
    fn router<S>(this: Admin) {
        type_of(&Admin::router::<S>(this)).is::<Result<axum::Router<S>, gristmill_admin::AdminError>>();
    }
};

const _: () = {
    use gristmill_admin::AdminError;
    fn public_fields(this: &AdminError) {
        if let AdminError::Listen { address, source, .. } = this {
            type_of(address).is::<String>();
            type_of(source).is::<std::io::Error>();
        }
        if let AdminError::InvalidUser(field_0) = this {
            type_of(field_0).is::<String>();
        }
        if let AdminError::UnknownUser(field_0) = this {
            type_of(field_0).is::<String>();
        }
    }
};

const _: () = {
    use gristmill_admin::User;
    fn new(name: impl Into<String>, role: gristmill_admin::Role) {
        type_of(&User::new(name, role)).is::<User>();
    }
    fn with_data_access(this: User) {
        type_of(&User::with_data_access(this)).is::<User>();
    }
};

const _: () = {
    use gristmill_admin::Server;
    fn address(this: &Server) {
        type_of(&Server::address(this)).is::<std::net::SocketAddr>();
    }
    async fn stop(this: Server) {
        type_of(&Server::stop(this).await).is::<()>();
    }
};
