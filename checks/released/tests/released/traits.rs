//! The traits that the public types implement.

use std::borrow::Borrow;
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::{Add as Plus, Deref};
use std::str::FromStr;
use std::time::Duration;

use futures_util::Stream;
use gristmill::timing::{GossipConfig, MembershipConfig, RetryPolicy};
use gristmill::{
    Accusation, ActivationEpoch, ActivationId, Address, Answer, Call, Cluster, ClusterActor, ClusterArguments,
    ClusterConfig, ClusterConfigBuilder, ClusterContext, ClusterEvent, ClusterGossip, ClusterIdentity, ClusterMessage,
    ClusterProvider, ClusterState, ConfigError, ConsensusError, ConsensusHandle, DeactivationReason, DecodeError,
    DeliveryStatus, Discovery, Downing, ErrorCode, EventStream, Evidence, Explanation, Fence, FenceReason, GossipError,
    GossipUpdate, GossipUpdates, Grain, GrainContext, GrainError, GrainRef, GrainStorage, HostedCall, InvalidId,
    InvalidIdentity, InvalidTopology, JoinError, Kind, KindName, Member, MemberId, MemberInfo, MemberStatus,
    MemoryHost, MemoryNetwork, MemoryProvider, MemoryStorage, Metric, MetricKind, MetricsError, MetricsSnapshot,
    Network, NotDeliveredReason, NotRunning, OnEviction, OnPanic, PostgresStorage, ProviderError, PublishReceipt,
    QuarantineReason, Record, RedbStorage, RefusedBecause, Reminder, Reply, RequestError, Secret, SeedFailure,
    SeedNodes, SetRefusal, Shutdown, ShutdownError, StartError, State, StaticList, StorageError, Subscriber,
    Subscription, SuspicionOutcome, TcpNetwork, Timestamp, Timing, Topology, TopologyApplyError, TopologyHash,
    TopologyPart, TopologyUpdated, TopologyVersion, TransportConfig, Undelivered, Unhealthy, Unresolved,
};
use gristmill_testkit::simulation::scenario;
use gristmill_testkit::{
    Add, Fail, Forward, Panic, Probe, Said, Say, Stop, TestCluster, TestClusterBuilder, TestGrain, TestNode, Total,
    Wait, simulation,
};
use prost::{Message, Name};

macro_rules! implement {
    ($($type:ty),+ $(,)? => $($bounds:tt)+) => {
        const _: () = {
            const fn check<T: $($bounds)+>() {}
            $(check::<$type>();)+
        };
    };
}

implement! {
    ActivationEpoch, TopologyHash, TopologyVersion
    => Clone + Copy + Debug + Default + Display + PartialEq + Eq + PartialOrd + Ord + Hash + Send + Sync + Unpin
}
implement! {
    Timestamp
    => Clone + Copy + Debug + Default + PartialEq + Eq + PartialOrd + Ord + Hash + Send + Sync + Unpin
}
implement! {
    MemberStatus, ActivationId, MemberId, simulation::Host
    => Clone + Copy + Debug + Display + PartialEq + Eq + PartialOrd + Ord + Hash + Send + Sync + Unpin
}
implement! {
    NotDeliveredReason
    => Clone + Copy + Debug + Display + Error + PartialEq + Eq + Hash + Send + Sync + Unpin
}
implement! {
    simulation::ProcessId
    => Clone + Copy + Debug + PartialEq + Eq + PartialOrd + Ord + Hash + Send + Sync + Unpin
}
implement! {
    ClusterIdentity
    => Clone + Debug + Default + Display + PartialEq + Eq + Hash + Send + Sync + Unpin + Message
}
implement! {
    Address, KindName
    => Clone + Debug + Display + PartialEq + Eq + PartialOrd + Ord + Hash + Send + Sync + Unpin
}
implement! {
    Downing, OnEviction
    => Clone + Copy + Debug + Default + PartialEq + Eq + Hash + Send + Sync + Unpin
}
implement! {
    NotRunning, SetRefusal, InvalidIdentity, MetricsError
    => Clone + Copy + Debug + Display + Error + PartialEq + Eq + Send + Sync + Unpin
}
implement! {
    DeactivationReason, QuarantineReason
    => Clone + Copy + Debug + Display + PartialEq + Eq + Hash + Send + Sync + Unpin
}
implement! {
    Reminder
    => Clone + Debug + Default + PartialEq + Eq + Hash + Send + Sync + Unpin + Message
}
implement! {
    Subscriber
    => Clone + Debug + PartialEq + Eq + PartialOrd + Ord + Hash + Send + Sync + Unpin
}
implement! {
    OnPanic, MetricsSnapshot
    => Clone + Copy + Debug + Default + PartialEq + Eq + Send + Sync + Unpin
}
implement! {
    TopologyPart, Accusation, Evidence, RefusedBecause, SuspicionOutcome, DeliveryStatus, MetricKind
    => Clone + Copy + Debug + PartialEq + Eq + Hash + Send + Sync + Unpin
}
implement! {
    simulation::Schedule
    => Clone + Debug + Default + Display + PartialEq + Eq + Send + Sync + Unpin
}
implement! {
    DecodeError, GrainError, ShutdownError, ConfigError, Unhealthy, FenceReason, TopologyApplyError,
    ConsensusError, GossipError, JoinError, SeedFailure, Unresolved, InvalidTopology, InvalidId, ProviderError,
    RequestError, Undelivered, StorageError, simulation::Violation
    => Clone + Debug + Display + Error + PartialEq + Eq + Send + Sync + Unpin
}
implement! {
    RetryPolicy, Shutdown, simulation::Kind, simulation::End, simulation::Bug
    => Clone + Copy + Debug + PartialEq + Eq + Send + Sync + Unpin
}
implement! {
    Explanation, PublishReceipt, Topology, Secret, simulation::GrainCounts, simulation::Outcome
    => Clone + Debug + Default + PartialEq + Eq + Send + Sync + Unpin
}
implement! {
    Add, Fail, Forward, Panic, Said, Say, Stop, Total, Wait
    => Clone + Debug + Default + PartialEq + Send + Sync + Unpin + Message
}
implement! {
    ErrorCode, simulation::Fault
    => Clone + Debug + Display + PartialEq + Eq + Send + Sync + Unpin
}
implement! {
    ClusterActor, TcpNetwork
    => Clone + Copy + Debug + Default + Send + Sync + Unpin
}
implement! {
    Metric
    => Clone + Copy + Debug + PartialEq + Send + Sync + Unpin
}
implement! {
    GossipConfig, MembershipConfig, Fence, TopologyUpdated, Member, TransportConfig, MemberInfo, Record,
    simulation::Trial
    => Clone + Debug + PartialEq + Eq + Send + Sync + Unpin
}
implement! {
    MemoryNetwork, MemoryProvider, MemoryStorage, simulation::Life, Probe
    => Clone + Debug + Default + Send + Sync + Unpin
}
implement! {
    ClusterEvent, GossipUpdate<u64>
    => Clone + Debug + PartialEq + Send + Sync + Unpin
}
implement! {
    StartError, gristmill_build::Error
    => Debug + Display + Error + Send + Sync + Unpin
}
implement! {
    Reply, MemoryHost, Discovery, SeedNodes, StaticList, Timing, simulation::SimulationConfig, ClusterArguments,
    ClusterConfig, ClusterConfigBuilder, ClusterContext, ClusterGossip, Kind, GrainRef, PostgresStorage,
    RedbStorage, TestClusterBuilder
    => Clone + Debug + Send + Sync + Unpin
}
implement! {
    State<u64>, scenario::Spread, scenario::Disturbance, simulation::History
    => Debug + Default + Send + Sync + Unpin
}
implement! {
    Call<'static>, Cluster, ClusterMessage, ClusterState, EventStream, GossipUpdates<u64>, Answer, GrainContext,
    HostedCall, Subscription<u64>, TestCluster, TestNode, ConsensusHandle<u64>, simulation::Simulation,
    TestGrain
    => Debug + Send + Sync + Unpin
}

implement! { GrainError => From<DecodeError> + From<RequestError> + From<StorageError> }
implement! { StartError => From<ConfigError> + From<ProviderError> + From<JoinError> }
implement! { RequestError => From<NotRunning> + From<InvalidIdentity> }
implement! { TopologyApplyError => From<InvalidTopology> + From<SetRefusal> }
implement! { GossipError => From<SetRefusal> }
implement! { InvalidTopology => From<InvalidId> }
implement! { gristmill_build::Error => From<std::io::Error> }
implement! { ErrorCode => From<String> }
implement! { Address, KindName => for<'a> From<&'a str> + From<String> + Borrow<str> }
implement! { ClusterIdentity => From<(&'static str, String)> + for<'a> From<&'a ClusterIdentity> + Name }
implement! { MemberId => for<'a> TryFrom<&'a [u8], Error = InvalidId> + FromStr<Err = InvalidId> }
implement! { ActivationId => TryFrom<u64, Error = InvalidId> }
implement! { Timestamp => Plus<Duration, Output = Timestamp> }
implement! { simulation::Schedule => FromStr<Err = String> }
implement! { ClusterActor => ractor::Actor<Msg = ClusterMessage, State = ClusterState, Arguments = ClusterArguments> }
implement! { EventStream => Stream<Item = ClusterEvent> }
implement! { GossipUpdates<u64> => Stream<Item = GossipUpdate<u64>> }
implement! { Subscription<u64> => Stream<Item = Result<u64, DecodeError>> }
implement! { State<u64>, State<u64, 2> => Deref<Target = u64> }
implement! { MemoryHost, TcpNetwork => Network }
implement! { MemoryProvider, SeedNodes, StaticList => ClusterProvider }
implement! { PostgresStorage, RedbStorage, MemoryStorage => GrainStorage }
implement! { TestGrain => Grain }
implement! { Add, Fail, Forward, Panic, Said, Say, Stop, Total, Wait => Name }
