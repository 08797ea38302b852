//! The method with `#[call(job_limit)]`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned as _;
use syn::{Error, Result, Type};

use super::method::{Method, Shape};
use super::output::Returns;
use super::types::arguments_of;

impl Method {
    /// The type of the names of the queues, if this `job_limit` method takes one.
    pub(super) fn queue_type(&self) -> Option<&Type> {
        arguments_of(&self.arguments().next()?.of, "Option")?.first().copied()
    }

    pub(super) fn check_job_limit(&self) -> Result<()> {
        let problem = if self.shape != Shape::Read || self.is_async {
            "limits are a function of the state, so `job_limit` takes `&self` and is not `async`"
        } else if self.arguments().count() != usize::from(self.queue_type().is_some()) {
            "`job_limit` takes only `queue: Option<Name>`, which is `None` for the whole grain, the view and the services"
        } else if self.returns != Returns::Value || arguments_of(&self.value, "JobLimit").is_none() {
            "`job_limit` returns a `JobLimit`"
        } else if !self.conditions.is_empty() {
            "`job_limit` determines the type of the client's jobs, so it cannot have `cfg`: put that inside the method"
        } else {
            return Ok(());
        };
        Err(Error::new_spanned(&self.ident, problem))
    }
}

/// Generates the constant `__JOB_LIMIT`. `called` runs the method, whose argument is `__queue`.
pub(super) fn constant(method: &Method, called: &TokenStream) -> TokenStream {
    let support = quote!(::gristmill::generated::structure);
    let prepare = match method.queue_type() {
        Some(of) => quote_spanned!(of.span()=> let __queue = #support::queue_name::<#of>(__name)?;),
        // Another version may have used queues.
        None => quote!(if __name.is_some() {
            return ::core::result::Result::Ok(::gristmill::durable::JobLimit::new());
        }),
    };
    quote! {
        const __JOB_LIMIT: ::core::option::Option<#support::JobLimitMethod<Self>> =
            ::core::option::Option::Some(|__state, __name, __context, __services| {
                #prepare
                ::core::result::Result::Ok(#called)
            });
    }
}
