//! Compiles the code of the guide, and runs most of it.

#[cfg(doctest)]
mod guide {
    #[doc = include_str!("../docs/guide/first-grain.md")]
    struct FirstGrain;
    #[doc = include_str!("../docs/guide/state.md")]
    struct State;
    #[doc = include_str!("../docs/guide/rows.md")]
    struct Rows;
    #[doc = include_str!("../docs/guide/queries.md")]
    struct Queries;
    #[doc = include_str!("../docs/guide/tables.md")]
    struct Tables;
    #[doc = include_str!("../docs/operations/sqlite.md")]
    struct Sqlite;
    #[doc = include_str!("../docs/operations/postgres.md")]
    struct Postgres;
    #[doc = include_str!("../docs/operations/postgres-connections.md")]
    struct PostgresConnections;
    #[doc = include_str!("../docs/guide/scheduling.md")]
    struct Time;
    #[doc = include_str!("../docs/guide/errors.md")]
    struct Errors;
    #[doc = include_str!("../docs/guide/testing.md")]
    struct Testing;
    #[doc = include_str!("../docs/operations/deploying.md")]
    struct Deploying;
    #[doc = include_str!("../docs/operations/security.md")]
    struct Security;
    #[doc = include_str!("../docs/migrating/from-protoactor-go.md")]
    struct FromProtoactorGo;
    #[doc = include_str!("../docs/migrating/from-ractor.md")]
    struct FromRactor;
    #[doc = include_str!("../docs/guide/nodes.md")]
    struct Nodes;
    #[doc = include_str!("../docs/guide/topics.md")]
    struct Topics;
    #[doc = include_str!("../docs/operations/monitoring.md")]
    struct Running;
    #[doc = include_str!("../docs/guide/grpc.md")]
    struct Grpc;
    #[doc = include_str!("../macros/src/example.md")]
    struct Macro;
}

#[test]
fn the_guide_shows_the_code_of_the_examples() {
    let (_, build) = include_str!("build.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../docs/guide/proto.md").contains(build));
    assert!(include_str!("../docs/guide/nodes.md").contains(include_str!("containers/member.rs")));
}
