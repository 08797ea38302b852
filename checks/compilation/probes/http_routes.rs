#[inline(never)]
pub fn routes(context: &gristmill::ClusterContext) -> Option<axum::Router> {
    let api = gristmill_http::Api::new().grain::<Account>(["deposit", "pay", "balance"]).ok()?;
    Some(api.router(context))
}
