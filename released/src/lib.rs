//! The code of the README and the guide of each released version: see `README.md` beside this crate.

#[cfg(doctest)]
mod pages {
    #[cfg(unix)]
    #[doc = include_str!("../docs/README.md")]
    struct Readme;
    #[doc = include_str!("../docs/guide/first-grain.md")]
    struct FirstGrain;
    #[doc = include_str!("../docs/guide/state.md")]
    struct State;
    #[doc = include_str!("../docs/guide/time.md")]
    struct Time;
    #[doc = include_str!("../docs/guide/errors.md")]
    struct Errors;
    #[doc = include_str!("../docs/guide/testing.md")]
    struct Testing;
    #[doc = include_str!("../docs/guide/deploying.md")]
    struct Deploying;
    #[doc = include_str!("../docs/guide/from-protoactor-go.md")]
    struct FromProtoactorGo;
    #[doc = include_str!("../docs/guide/from-ractor.md")]
    struct FromRactor;
}

#[cfg(doctest)]
mod pages_0_1_1 {
    #[doc = include_str!("../0.1.1/docs/README.md")]
    struct Readme;
    #[doc = include_str!("../0.1.1/docs/macro.md")]
    struct Macro;
    #[doc = include_str!("../0.1.1/docs/guide/deploying.md")]
    struct Deploying;
    #[doc = include_str!("../0.1.1/docs/guide/errors.md")]
    struct Errors;
    #[doc = include_str!("../0.1.1/docs/guide/grpc.md")]
    struct Grpc;
    #[cfg(unix)]
    #[doc = include_str!("../0.1.1/docs/guide/nodes.md")]
    struct Nodes;
    #[doc = include_str!("../0.1.1/docs/guide/queries.md")]
    struct Queries;
    #[doc = include_str!("../0.1.1/docs/guide/rows.md")]
    struct Rows;
    #[doc = include_str!("../0.1.1/docs/guide/running.md")]
    struct Running;
    #[doc = include_str!("../0.1.1/docs/guide/security.md")]
    struct Security;
    #[doc = include_str!("../0.1.1/docs/guide/state.md")]
    struct State;
    #[doc = include_str!("../0.1.1/docs/guide/tables.md")]
    struct Tables;
    #[doc = include_str!("../0.1.1/docs/guide/testing.md")]
    struct Testing;
    #[doc = include_str!("../0.1.1/docs/guide/time.md")]
    struct Time;
    #[doc = include_str!("../0.1.1/docs/guide/topics.md")]
    struct Topics;
}
