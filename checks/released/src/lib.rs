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

#[cfg(doctest)]
mod pages_0_1_2 {
    #[doc = include_str!("../0.1.2/docs/README.md")]
    struct Readme;
    #[doc = include_str!("../0.1.2/docs/guide/first-grain.md")]
    struct FirstGrain;
    #[cfg(unix)]
    #[doc = include_str!("../0.1.2/docs/guide/nodes.md")]
    struct Nodes;
    #[doc = include_str!("../0.1.2/docs/guide/state.md")]
    struct State;
    #[doc = include_str!("../0.1.2/docs/guide/reads.md")]
    struct Reads;
    #[doc = include_str!("../0.1.2/docs/guide/streams.md")]
    struct Streams;
    #[doc = include_str!("../0.1.2/docs/guide/jobs.md")]
    struct Jobs;
    #[doc = include_str!("../0.1.2/docs/guide/metadata.md")]
    struct Metadata;
    #[doc = include_str!("../0.1.2/docs/guide/transactions.md")]
    struct Transactions;
    #[doc = include_str!("../0.1.2/docs/guide/collections.md")]
    struct Collections;
    #[doc = include_str!("../0.1.2/docs/guide/queries.md")]
    struct Queries;
    #[doc = include_str!("../0.1.2/docs/guide/tables.md")]
    struct Tables;
    #[doc = include_str!("../0.1.2/docs/guide/scheduling.md")]
    struct Scheduling;
    #[doc = include_str!("../0.1.2/docs/guide/topics.md")]
    struct Topics;
    #[doc = include_str!("../0.1.2/docs/guide/errors.md")]
    struct Errors;
    #[doc = include_str!("../0.1.2/docs/guide/testing.md")]
    struct Testing;
    #[doc = include_str!("../0.1.2/docs/guide/contract.md")]
    struct Contract;
    #[doc = include_str!("../0.1.2/docs/guide/changing.md")]
    struct Changing;
    #[doc = include_str!("../0.1.2/docs/guide/trait-grains.md")]
    struct TraitGrains;
    #[doc = include_str!("../0.1.2/docs/guide/grpc.md")]
    struct Grpc;
    #[doc = include_str!("../0.1.2/docs/guide/http.md")]
    struct Http;
    #[doc = include_str!("../0.1.2/docs/operations/deploying.md")]
    struct Deploying;
    #[cfg(unix)]
    #[doc = include_str!("../0.1.2/docs/operations/seeds.md")]
    struct Seeds;
    #[doc = include_str!("../0.1.2/docs/operations/storage.md")]
    struct Storage;
    #[doc = include_str!("../0.1.2/docs/operations/postgres.md")]
    struct Postgres;
    #[doc = include_str!("../0.1.2/docs/operations/citus.md")]
    struct Citus;
    #[doc = include_str!("../0.1.2/docs/operations/monitoring.md")]
    struct Monitoring;
    #[doc = include_str!("../0.1.2/docs/operations/security.md")]
    struct Security;
    #[doc = include_str!("../0.1.2/docs/configuration.md")]
    struct Configuration;
    #[doc = include_str!("../0.1.2/docs/writing-a-backend.md")]
    struct WritingABackend;
    #[doc = include_str!("../0.1.2/docs/legacy.md")]
    struct Legacy;
    #[doc = include_str!("../0.1.2/docs/migrating/from-trait-grains.md")]
    struct FromTraitGrains;
    #[doc = include_str!("../0.1.2/docs/migrating/from-protoactor-go.md")]
    struct FromProtoactorGo;
    #[doc = include_str!("../0.1.2/docs/migrating/from-ractor.md")]
    struct FromRactor;
    #[doc = include_str!("../0.1.2/docs/macro.md")]
    struct Macro;
}

#[cfg(doctest)]
mod pages_0_1_3 {
    #[doc = include_str!("../0.1.3/docs/guide/grpc.md")]
    struct Grpc;
    #[doc = include_str!("../0.1.3/docs/guide/live.md")]
    struct Live;
    #[doc = include_str!("../0.1.3/docs/guide/placement.md")]
    struct Placement;
    #[doc = include_str!("../0.1.3/docs/guide/scheduling.md")]
    struct Scheduling;
    #[doc = include_str!("../0.1.3/docs/guide/streams.md")]
    struct Streams;
    #[doc = include_str!("../0.1.3/docs/guide/topics.md")]
    struct Topics;
    #[doc = include_str!("../0.1.3/docs/guide/transactions.md")]
    struct Transactions;
}

#[cfg(doctest)]
mod pages_0_1_4 {
    #[doc = include_str!("../0.1.4/docs/guide/scheduling.md")]
    struct Scheduling;
    #[doc = include_str!("../0.1.4/docs/guide/state.md")]
    struct State;
    #[doc = include_str!("../0.1.4/docs/guide/values.md")]
    struct Values;
}

#[cfg(doctest)]
mod pages_0_1_5 {
    #[doc = include_str!("../0.1.5/docs/guide/jobs.md")]
    struct Jobs;
    #[doc = include_str!("../0.1.5/docs/guide/queues.md")]
    struct Queues;
    #[doc = include_str!("../0.1.5/docs/guide/retention.md")]
    struct Retention;
}
