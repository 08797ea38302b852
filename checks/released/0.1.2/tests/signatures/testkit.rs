//! `gristmill-testkit`.

use crate::type_of;

const _: () = {
    use gristmill_testkit::TestCluster;
    fn builder() {
        type_of(&TestCluster::builder()).is::<gristmill_testkit::TestClusterBuilder>();
    }
    fn network(this: &TestCluster) {
        type_of(&TestCluster::network(this)).is::<&gristmill::network::MemoryNetwork>();
    }
    fn storage(this: &TestCluster) {
        type_of(&TestCluster::storage(this)).is::<&gristmill_testkit::storage::FaultyStorage>();
    }
    async fn query(this: &TestCluster, sql: gristmill::storage::Sql) {
        type_of(&TestCluster::query(this, sql).await).is::<Vec<gristmill::storage::SqlRow>>();
    }
    fn member(this: &TestCluster, node: usize) {
        type_of(&TestCluster::member(this, node)).is::<&gristmill_testkit::TestNode>();
    }
    fn running(this: &TestCluster) -> impl Iterator<Item = &gristmill_testkit::TestNode> {
        TestCluster::running(this)
    }
    async fn add_member(this: &mut TestCluster) {
        type_of(&TestCluster::add_member(this).await).is::<usize>();
    }
    async fn add_member_with(
        this: &mut TestCluster,
        configure: impl FnOnce(gristmill::ClusterConfigBuilder) -> gristmill::ClusterConfigBuilder,
    ) {
        type_of(&TestCluster::add_member_with(this, configure).await).is::<usize>();
    }
    async fn add_client(this: &mut TestCluster) {
        type_of(&TestCluster::add_client(this).await).is::<usize>();
    }
    async fn restart(this: &mut TestCluster, node: usize) {
        type_of(&TestCluster::restart(this, node).await).is::<()>();
    }
    async fn shutdown(this: &mut TestCluster, node: usize) {
        type_of(&TestCluster::shutdown(this, node).await).is::<Result<(), gristmill::ShutdownError>>();
    }
    async fn crash(this: &mut TestCluster, node: usize) {
        type_of(&TestCluster::crash(this, node).await).is::<()>();
    }
    fn partition(this: &TestCluster, these: impl IntoIterator<Item = usize>, those: impl IntoIterator<Item = usize>) {
        type_of(&TestCluster::partition(this, these, those)).is::<()>();
    }
    fn stall(this: &TestCluster, node: usize) {
        type_of(&TestCluster::stall(this, node)).is::<()>();
    }
    fn heal(this: &TestCluster) {
        type_of(&TestCluster::heal(this)).is::<()>();
    }
    fn jump(this: &TestCluster, by: std::time::Duration) {
        type_of(&TestCluster::jump(this, by)).is::<()>();
    }
    fn owned_by<'a>(
        this: &'a TestCluster,
        node: usize,
        kind: &'a str,
    ) -> impl Iterator<Item = gristmill::ClusterIdentity> + 'a {
        TestCluster::owned_by(this, node, kind)
    }
    fn all_agree(this: &TestCluster) {
        type_of(&TestCluster::all_agree(this)).is::<bool>();
    }
    async fn settled(this: &TestCluster) {
        type_of(&TestCluster::settled(this).await).is::<()>();
    }
    async fn eventually(this: &TestCluster, what: &str, condition: impl Fn(&TestCluster) -> bool) {
        type_of(&TestCluster::eventually(this, what, condition).await).is::<()>();
    }
    fn describe(this: &TestCluster) {
        type_of(&TestCluster::describe(this)).is::<String>();
    }
};

const _: () = {
    use gristmill_testkit::TestClusterBuilder;
    fn members(this: TestClusterBuilder, members: usize) {
        type_of(&TestClusterBuilder::members(this, members)).is::<TestClusterBuilder>();
    }
    fn kind(this: TestClusterBuilder, kind: gristmill::Kind) {
        type_of(&TestClusterBuilder::kind(this, kind)).is::<TestClusterBuilder>();
    }
    fn timing(this: TestClusterBuilder, timing: gristmill::Timing) {
        type_of(&TestClusterBuilder::timing(this, timing)).is::<TestClusterBuilder>();
    }
    fn tables(this: TestClusterBuilder, script: impl Into<String>) {
        type_of(&TestClusterBuilder::tables(this, script)).is::<TestClusterBuilder>();
    }
    fn configure(
        this: TestClusterBuilder,
        configure: impl Fn(gristmill::ClusterConfigBuilder) -> gristmill::ClusterConfigBuilder + Send + Sync + 'static,
    ) {
        type_of(&TestClusterBuilder::configure(this, configure)).is::<TestClusterBuilder>();
    }
    async fn start(this: TestClusterBuilder) {
        type_of(&TestClusterBuilder::start(this).await).is::<gristmill_testkit::TestCluster>();
    }
};

const _: () = {
    use gristmill_testkit::Probe;
    fn new() {
        type_of(&Probe::new()).is::<Probe>();
    }
    fn kind(this: &Probe, name: &str) {
        type_of(&Probe::kind(this, name)).is::<gristmill::Kind>();
    }
    fn failing_kind(this: &Probe, name: &str) {
        type_of(&Probe::failing_kind(this, name)).is::<gristmill::Kind>();
    }
    fn panicking_kind(this: &Probe, name: &str) {
        type_of(&Probe::panicking_kind(this, name)).is::<gristmill::Kind>();
    }
    fn held_kind(this: &Probe, name: &str) {
        type_of(&Probe::held_kind(this, name)).is::<gristmill::Kind>();
    }
    fn release(this: &Probe, waiting: usize) {
        type_of(&Probe::release(this, waiting)).is::<()>();
    }
    fn activations(this: &Probe, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&Probe::activations(this, identity)).is::<u64>();
    }
    fn alive(this: &Probe, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&Probe::alive(this, identity)).is::<u64>();
    }
    fn most_alive(this: &Probe, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&Probe::most_alive(this, identity)).is::<u64>();
    }
    fn turns(this: &Probe, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&Probe::turns(this, identity)).is::<u64>();
    }
    fn waiting(this: &Probe, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&Probe::waiting(this, identity)).is::<u64>();
    }
    fn deactivations(this: &Probe, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&Probe::deactivations(this, identity)).is::<Vec<gristmill::hosting::DeactivationReason>>();
    }
};

const _: () = {
    use gristmill_testkit::Add;
    fn public_fields(this: &Add) {
        type_of(&this.amount).is::<i64>();
    }
};

const _: () = {
    use gristmill_testkit::Fail;
    fn public_fields(this: &Fail) {
        type_of(&this.text).is::<String>();
    }
};

const _: () = {
    use gristmill_testkit::Forward;
    fn public_fields(this: &Forward) {
        type_of(&this.kind).is::<String>();
        type_of(&this.identity).is::<String>();
        type_of(&this.text).is::<String>();
    }
};

const _: () = {
    use gristmill_testkit::Said;
    fn public_fields(this: &Said) {
        type_of(&this.text).is::<String>();
        type_of(&this.member).is::<String>();
        type_of(&this.activation).is::<String>();
        type_of(&this.turn).is::<u64>();
    }
};

const _: () = {
    use gristmill_testkit::Say;
    fn public_fields(this: &Say) {
        type_of(&this.text).is::<String>();
    }
    fn new(text: impl Into<String>) {
        type_of(&Say::new(text)).is::<Say>();
    }
};

const _: () = {
    use gristmill_testkit::Total;
    fn public_fields(this: &Total) {
        type_of(&this.value).is::<i64>();
    }
};

const _: () = {
    use gristmill_testkit::TestNode;
    fn context(this: &TestNode) {
        type_of(&TestNode::context(this)).is::<&gristmill::ClusterContext>();
    }
    fn grain_context(this: &TestNode, identity: impl Into<gristmill::ClusterIdentity>) {
        type_of(&TestNode::grain_context(this, identity)).is::<gristmill::GrainContext>();
    }
    fn turn(this: &TestNode, context: &gristmill::GrainContext) {
        type_of(&TestNode::turn(this, context)).is::<Result<gristmill::Turn, gristmill::GrainError>>();
    }
    fn id(this: &TestNode) {
        type_of(&TestNode::id(this)).is::<gristmill::membership::MemberId>();
    }
    fn host(this: &TestNode) {
        type_of(&TestNode::host(this)).is::<&str>();
    }
    fn is_running(this: &TestNode) {
        type_of(&TestNode::is_running(this)).is::<bool>();
    }
    fn events(this: &TestNode) {
        type_of(&TestNode::events(this)).is::<Vec<gristmill::monitoring::ClusterEvent>>();
    }
    fn topologies(this: &TestNode) {
        type_of(&TestNode::topologies(this)).is::<Vec<std::sync::Arc<gristmill::membership::TopologyUpdated>>>();
    }
    fn count(this: &TestNode, which: impl Fn(&gristmill::monitoring::ClusterEvent) -> bool) {
        type_of(&TestNode::count(this, which)).is::<usize>();
    }
    fn saw(this: &TestNode, which: impl Fn(&gristmill::monitoring::ClusterEvent) -> bool) {
        type_of(&TestNode::saw(this, which)).is::<bool>();
    }
    async fn turn_for<G: gristmill::hosting::GrainState>(this: &TestNode, name: impl Into<G::Name>) {
        type_of(&TestNode::turn_for::<G>(this, name).await).is::<gristmill_testkit::TestTurn<G>>();
    }
    async fn view_for<G: gristmill::hosting::GrainState>(this: &TestNode, name: impl Into<G::Name>) {
        type_of(&TestNode::view_for::<G>(this, name).await).is::<gristmill::View<G>>();
    }
};

const _: () = {
    use gristmill_testkit::ProcessCluster;
    async fn start(
        members: usize,
        configure: impl std::ops::AsyncFnOnce(
            gristmill::ClusterConfigBuilder,
            &std::path::Path,
        ) -> gristmill::ClusterConfigBuilder,
    ) {
        type_of(&ProcessCluster::start(members, configure).await).is::<ProcessCluster>();
    }
    async fn start_with(
        members: usize,
        configure: impl std::ops::AsyncFnOnce(
            gristmill::ClusterConfigBuilder,
            &std::path::Path,
        ) -> gristmill::ClusterConfigBuilder,
        beside: impl std::ops::AsyncFnOnce(gristmill::ClusterContext, &std::path::Path),
    ) {
        type_of(&ProcessCluster::start_with(members, configure, beside).await).is::<ProcessCluster>();
    }
    fn context(this: &ProcessCluster) {
        type_of(&ProcessCluster::context(this)).is::<&gristmill::ClusterContext>();
    }
    fn folder(this: &ProcessCluster) {
        type_of(&ProcessCluster::folder(this)).is::<&std::path::Path>();
    }
    fn owner(this: &ProcessCluster, grain: impl Into<gristmill::ClusterIdentity>) {
        type_of(&ProcessCluster::owner(this, grain)).is::<usize>();
    }
    async fn kill(this: &mut ProcessCluster, member: usize) {
        type_of(&ProcessCluster::kill(this, member).await).is::<()>();
    }
    fn kill_all(this: &mut ProcessCluster) {
        type_of(&ProcessCluster::kill_all(this)).is::<()>();
    }
    async fn shutdown(this: &mut ProcessCluster, member: usize) {
        type_of(&ProcessCluster::shutdown(this, member).await).is::<()>();
    }
    async fn restart(this: &mut ProcessCluster, member: usize) {
        type_of(&ProcessCluster::restart(this, member).await).is::<()>();
    }
    async fn gone(this: &mut ProcessCluster, member: usize) {
        type_of(&ProcessCluster::gone(this, member).await).is::<()>();
    }
};

const _: () = {
    async fn check_provider<P: gristmill::discovery::ClusterProvider>(provider: impl Fn() -> P) {
        type_of(&gristmill_testkit::provider::check_provider::<P>(provider).await).is::<()>();
    }
};

const _: () = {
    async fn check_registry<P: gristmill::discovery::ClusterProvider>(provider: impl Fn() -> P) {
        type_of(&gristmill_testkit::provider::check_registry::<P>(provider).await).is::<()>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Violation;
    fn public_fields(this: &Violation) {
        type_of(&this.at).is::<gristmill::membership::Timestamp>();
        type_of(&this.rule).is::<&'static str>();
        type_of(&this.what).is::<String>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Simulation;
    fn discards(this: &Simulation) {
        type_of(&Simulation::discards(this)).is::<usize>();
    }
    fn new(config: gristmill_testkit::simulation::SimulationConfig) {
        type_of(&Simulation::new(config)).is::<Simulation>();
    }
    fn schedule(this: &mut Simulation, schedule: &gristmill_testkit::simulation::Schedule) {
        type_of(&Simulation::schedule(this, schedule)).is::<()>();
    }
    fn run_until(this: &mut Simulation, until: gristmill::membership::Timestamp) {
        type_of(&Simulation::run_until(this, until)).is::<Result<(), gristmill_testkit::simulation::Violation>>();
    }
    fn run_until_agreed(this: &mut Simulation, limit: gristmill::membership::Timestamp) {
        type_of(&Simulation::run_until_agreed(this, limit))
            .is::<Result<Option<gristmill::membership::Timestamp>, gristmill_testkit::simulation::Violation>>();
    }
    fn now(this: &Simulation) {
        type_of(&Simulation::now(this)).is::<gristmill::membership::Timestamp>();
    }
    fn history(this: &Simulation) {
        type_of(&Simulation::history(this)).is::<&gristmill_testkit::simulation::History>();
    }
    fn process_on(this: &Simulation, host: gristmill_testkit::simulation::Host) {
        type_of(&Simulation::process_on(this, host)).is::<Option<gristmill_testkit::simulation::ProcessId>>();
    }
    fn running(
        this: &Simulation,
    ) -> impl Iterator<Item = (gristmill_testkit::simulation::Host, &gristmill_core::membership::Membership)> {
        Simulation::running(this)
    }
    fn agreed(this: &Simulation) {
        type_of(&Simulation::agreed(this)).is::<Result<(), String>>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::GrainCounts;
    fn public_fields(this: &GrainCounts) {
        type_of(&this.activations).is::<u64>();
        type_of(&this.moves).is::<u64>();
        type_of(&this.waits).is::<u64>();
        type_of(&this.questions).is::<u64>();
        type_of(&this.handover_bytes).is::<u64>();
        type_of(&this.silence).is::<std::time::Duration>();
        type_of(&this.overlaps).is::<Vec<std::time::Duration>>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Bug;
    fn is_found(this: Bug, rule: &str, seed: u64) {
        type_of(&Bug::is_found(this, rule, seed)).is::<bool>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::SimulationConfig;
    fn public_fields(this: &SimulationConfig) {
        type_of(&this.seed).is::<u64>();
        type_of(&this.hosts).is::<usize>();
        type_of(&this.spare).is::<usize>();
        type_of(&this.seeds).is::<usize>();
        type_of(&this.membership).is::<gristmill::timing::MembershipConfig>();
        type_of(&this.strict).is::<bool>();
        type_of(&this.gossip_until).is::<Option<gristmill::membership::Timestamp>>();
        type_of(&this.grains).is::<bool>();
        type_of(&this.bug).is::<Option<gristmill_testkit::simulation::Bug>>();
    }
    fn new(hosts: usize, seed: u64) {
        type_of(&SimulationConfig::new(hosts, seed)).is::<SimulationConfig>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Fault;
    fn public_fields(this: &Fault) {
        type_of(&this.kind).is::<gristmill_testkit::simulation::Kind>();
        type_of(&this.hosts).is::<Vec<gristmill_testkit::simulation::Host>>();
        type_of(&this.amount).is::<u32>();
        type_of(&this.lasts).is::<std::time::Duration>();
    }
    fn new(
        kind: gristmill_testkit::simulation::Kind,
        hosts: impl Into<Vec<gristmill_testkit::simulation::Host>>,
        lasts: std::time::Duration,
    ) {
        type_of(&Fault::new(kind, hosts, lasts)).is::<Fault>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Schedule;
    fn public_fields(this: &Schedule) {
        type_of(&this.0).is::<Vec<(gristmill::membership::Timestamp, gristmill_testkit::simulation::Fault)>>();
    }
    fn end(this: &Schedule) {
        type_of(&Schedule::end(this)).is::<gristmill::membership::Timestamp>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::History;
    fn public_fields(this: &History) {
        type_of(&this.lives).is::<Vec<gristmill_testkit::simulation::Life>>();
        type_of(&this.messages).is::<u64>();
        type_of(&this.bytes).is::<u64>();
        type_of(&this.refutations).is::<u64>();
        type_of(&this.halted).is::<u64>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Life;
    fn public_fields(this: &Life) {
        type_of(&this.joined).is::<bool>();
        type_of(&this.ended).is::<Option<(gristmill::membership::Timestamp, gristmill_testkit::simulation::End)>>();
        type_of(&this.dead).is::<Option<gristmill::membership::Timestamp>>();
        type_of(&this.up_at).is::<Vec<(gristmill_testkit::simulation::ProcessId, gristmill::membership::Timestamp)>>();
        type_of(&this.gone_at)
            .is::<Vec<(gristmill_testkit::simulation::ProcessId, gristmill::membership::Timestamp)>>();
    }
    fn is_false_death(this: &Life) {
        type_of(&Life::is_false_death(this)).is::<bool>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::ProcessId;
    fn public_fields(this: &ProcessId) {
        type_of(&this.0).is::<usize>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Host;
    fn public_fields(this: &Host) {
        type_of(&this.0).is::<usize>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::scenario::Disturbance;
    fn public_fields(this: &Disturbance) {
        type_of(&this.healthy_killed).is::<usize>();
        type_of(&this.faulty_killed).is::<usize>();
        type_of(&this.healed_after).is::<Option<std::time::Duration>>();
        type_of(&this.serving).is::<[usize; 2]>();
        type_of(&this.fenced_after).is::<Option<std::time::Duration>>();
        type_of(&this.taken_over_after).is::<Option<std::time::Duration>>();
        type_of(&this.halted).is::<u64>();
        type_of(&this.refutations).is::<u64>();
        type_of(&this.bytes_per_second).is::<f64>();
        type_of(&this.violation).is::<Option<gristmill_testkit::simulation::Violation>>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::scenario::Spread;
    fn public_fields(this: &Spread) {
        type_of(&this.all).is::<Vec<std::time::Duration>>();
        type_of(&this.incomplete).is::<usize>();
        type_of(&this.false_deaths).is::<usize>();
        type_of(&this.violation).is::<Option<gristmill_testkit::simulation::Violation>>();
    }
    fn within(this: &Spread, part: f64) {
        type_of(&Spread::within(this, part)).is::<std::time::Duration>();
    }
};

const _: () = {
    fn disturbed(
        config: &gristmill_testkit::simulation::SimulationConfig,
        schedule: &gristmill_testkit::simulation::Schedule,
    ) {
        type_of(&gristmill_testkit::simulation::scenario::disturbed(config, schedule))
            .is::<gristmill_testkit::simulation::scenario::Disturbance>();
    }
};

const _: () = {
    fn percentile(values: &[std::time::Duration], part: f64) {
        type_of(&gristmill_testkit::simulation::scenario::percentile(values, part)).is::<std::time::Duration>();
    }
};

const _: () = {
    fn some(
        config: &gristmill_testkit::simulation::SimulationConfig,
        count: usize,
        kind: gristmill_testkit::simulation::Kind,
        lasts: std::time::Duration,
    ) {
        type_of(&gristmill_testkit::simulation::scenario::some(config, count, kind, lasts))
            .is::<gristmill_testkit::simulation::Schedule>();
    }
};

const _: () = {
    fn spread(
        config: &gristmill_testkit::simulation::SimulationConfig,
        trials: u64,
        kind: gristmill_testkit::simulation::Kind,
    ) {
        type_of(&gristmill_testkit::simulation::scenario::spread(config, trials, kind))
            .is::<gristmill_testkit::simulation::scenario::Spread>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Outcome;
    fn public_fields(this: &Outcome) {
        type_of(&this.violation).is::<Option<gristmill_testkit::simulation::Violation>>();
        type_of(&this.settled_after).is::<std::time::Duration>();
        type_of(&this.shared_after).is::<std::time::Duration>();
        type_of(&this.trace).is::<u64>();
        type_of(&this.armed).is::<u64>();
        type_of(&this.answered_after).is::<std::time::Duration>();
        type_of(&this.grains).is::<gristmill_testkit::simulation::GrainCounts>();
    }
};

const _: () = {
    use gristmill_testkit::simulation::Trial;
    fn public_fields(this: &Trial) {
        type_of(&this.seed).is::<u64>();
        type_of(&this.hosts).is::<usize>();
        type_of(&this.schedule).is::<gristmill_testkit::simulation::Schedule>();
        type_of(&this.bug).is::<Option<gristmill_testkit::simulation::Bug>>();
        type_of(&this.downing).is::<gristmill::membership::Downing>();
        type_of(&this.grains).is::<bool>();
    }
    fn random(seed: u64, most_hosts: usize) {
        type_of(&Trial::random(seed, most_hosts)).is::<Trial>();
    }
    fn splits(seed: u64, most_hosts: usize) {
        type_of(&Trial::splits(seed, most_hosts)).is::<Trial>();
    }
    fn deploys(seed: u64, most_hosts: usize) {
        type_of(&Trial::deploys(seed, most_hosts)).is::<Trial>();
    }
    fn overlaps(seed: u64, most_hosts: usize) {
        type_of(&Trial::overlaps(seed, most_hosts)).is::<Trial>();
    }
    fn takeovers(seed: u64, most_hosts: usize) {
        type_of(&Trial::takeovers(seed, most_hosts)).is::<Trial>();
    }
    fn run(this: &Trial) {
        type_of(&Trial::run(this)).is::<gristmill_testkit::simulation::Outcome>();
    }
    fn log(this: &Trial) {
        type_of(&Trial::log(this)).is::<Vec<String>>();
    }
    fn shrink(this: &Trial) {
        type_of(&Trial::shrink(this)).is::<Trial>();
    }
};

const _: () = {
    async fn check_commits(storage: std::sync::Arc<dyn gristmill::storage::GrainStorage>) {
        type_of(&gristmill_testkit::storage::check_commits(storage).await).is::<()>();
    }
};

const _: () = {
    use gristmill_testkit::storage::FaultyStorage;
    fn new(backend: impl gristmill::storage::GrainStorage) {
        type_of(&FaultyStorage::new(backend)).is::<FaultyStorage>();
    }
    fn before<F>(
        this: &FaultyStorage,
        hook: impl Fn(gristmill_testkit::storage::StorageOperation) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<(), gristmill::storage::StorageError>> + Send + 'static,
    {
        type_of(&FaultyStorage::before::<F>(this, hook)).is::<()>();
    }
    fn after<F>(
        this: &FaultyStorage,
        hook: impl Fn(gristmill_testkit::storage::StorageOperation) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = Result<(), gristmill::storage::StorageError>> + Send + 'static,
    {
        type_of(&FaultyStorage::after::<F>(this, hook)).is::<()>();
    }
    fn heal(this: &FaultyStorage) {
        type_of(&FaultyStorage::heal(this)).is::<()>();
    }
};

const _: () = {
    use gristmill_testkit::storage::StorageOperation;
    fn public_fields(this: &StorageOperation) {
        if let StorageOperation::Load(field_0) = this {
            type_of(field_0).is::<gristmill::ClusterIdentity>();
        }
        if let StorageOperation::Commit(field_0) = this {
            type_of(field_0).is::<gristmill::storage::Commit>();
        }
        if let StorageOperation::Scan { keys, limit, .. } = this {
            type_of(keys).is::<std::ops::Range<bytes::Bytes>>();
            type_of(limit).is::<usize>();
        }
        if let StorageOperation::Names { kind, .. } = this {
            type_of(kind).is::<String>();
        }
        if let StorageOperation::Other { method, .. } = this {
            type_of(method).is::<&'static str>();
        }
    }
};

const _: () = {
    async fn check_listing(storage: std::sync::Arc<dyn gristmill::storage::GrainStorage>) {
        type_of(&gristmill_testkit::storage::check_listing(storage).await).is::<()>();
    }
};

const _: () = {
    async fn check_reminders(storage: std::sync::Arc<dyn gristmill::storage::GrainStorage>) {
        type_of(&gristmill_testkit::storage::check_reminders(storage).await).is::<()>();
    }
};

const _: () = {
    async fn check_state(storage: std::sync::Arc<dyn gristmill::storage::GrainStorage>) {
        type_of(&gristmill_testkit::storage::check_state(storage).await).is::<()>();
    }
};

const _: () = {
    use gristmill_testkit::TestTurn;
    fn has_sent<G>(this: &TestTurn<G>, call: impl gristmill::durable::OutgoingCall) {
        type_of(&TestTurn::<G>::has_sent(this, call)).is::<bool>();
    }
};
