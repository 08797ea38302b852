//! The contract of connections on every network: one suite, run over TCP and in memory.
#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::unwrap_used)] // also in test helpers

mod calls;
mod faults;
mod handshakes;
mod harness;
mod large;
mod limits;
mod security;

macro_rules! contract {
    ($($module:ident: $($name:ident),+ $(,)?;)+) => {
        mod tcp {
            $(mod $module {
                $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    crate::$module::$name(crate::harness::Net::Tcp).await;
                })+
            })+
        }

        mod memory {
            $(mod $module {
                $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $name() {
                    crate::$module::$name(crate::harness::Net::Memory(Default::default())).await;
                })+
            })+
        }
    };
}

contract! {
    calls:
        both_sides_call_over_one_connection,
        requests_of_one_task_arrive_in_order,
        concurrent_calls_get_their_own_answers,
        a_request_carries_target_trace_and_deadline,
        a_one_way_request_names_its_grain,
        every_outcome_reaches_the_caller,
        dropped_calls_release_their_window_slots,
        an_expired_call_is_cancelled,
        a_passed_deadline_sends_nothing,
        a_dropped_responder_answers,
        close_fails_calls_and_notifies_both_handlers,
        queued_requests_arrive_after_a_close,
        calls_on_a_closed_connection_are_not_sent,
        peer_hangup_closes_the_connection,
        handler_panic_closes_only_its_connection,
        nested_calls_complete_with_a_full_window;
    handshakes:
        handshake_identifies_both_peers,
        another_cluster_or_secret_is_refused,
        an_unknown_version_is_refused,
        an_unexpected_member_is_refused,
        refused_peer_receives_the_reason,
        connections_over_the_limit_are_refused,
        a_closed_port_is_unreachable,
        junk_instead_of_a_handshake_is_refused,
        a_silent_acceptor_times_out,
        unfinished_handshakes_are_bounded,
        shutdown_frees_the_address_and_closes_connections,
        an_address_in_use_is_refused,
        accepting_continues_after_a_failure;
    limits:
        only_requests_over_the_limit_fail,
        answers_over_a_limit_are_rejected,
        invalid_frame_closes_the_connection,
        unknown_frames_are_ignored,
        a_cancelled_request_is_answered_once,
        a_peer_that_stops_reading_is_disconnected,
        calls_beyond_the_window_wait,
        requests_beyond_the_window_are_refused,
        unread_answers_refuse_further_requests,
        each_write_frees_capacity_for_one_way_requests,
        one_way_requests_wait_for_capacity;
    large:
        small_messages_overtake_large_ones,
        unacknowledged_parts_are_limited,
        large_calls_can_be_dropped_while_being_sent,
        cancellation_withdraws_a_large_reply,
        expired_large_call_is_reported_as_not_sent,
        peer_that_acknowledges_no_part_is_disconnected,
        large_replies_are_flushed_on_close;
}
