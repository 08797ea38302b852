//! What connections promise on every network: one suite, run over TCP and in memory.
#![allow(clippy::expect_used, clippy::indexing_slicing, clippy::unwrap_used)] // helpers of tests, too

mod calls;
mod faults;
mod handshakes;
mod harness;
mod limits;
mod long;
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
        dropped_calls_free_their_places,
        an_expired_call_is_cancelled,
        a_passed_deadline_sends_nothing,
        a_dropped_responder_answers,
        closing_ends_calls_and_tells_both_handlers,
        queued_requests_arrive_after_a_close,
        calls_on_a_closed_connection_are_not_sent,
        a_peer_that_hangs_up_ends_the_connection,
        a_panicking_handler_ends_only_its_connection,
        calls_back_pass_a_full_window;
    handshakes:
        both_sides_know_each_other,
        another_cluster_or_secret_is_refused,
        an_unknown_version_is_refused,
        an_unexpected_member_is_refused,
        a_refused_peer_is_told_the_reason,
        connections_over_the_limit_are_refused,
        a_closed_port_is_unreachable,
        junk_instead_of_a_handshake_is_refused,
        a_silent_acceptor_times_out,
        unfinished_handshakes_are_bounded,
        shutdown_frees_the_address_and_ends_connections,
        an_address_in_use_is_refused,
        accepting_goes_on_after_a_failure;
    limits:
        only_requests_over_the_limit_fail,
        answers_over_a_limit_are_rejected,
        a_broken_frame_ends_the_connection,
        unknown_frames_are_ignored,
        a_cancelled_request_is_answered_once,
        a_peer_that_stops_reading_is_disconnected,
        calls_beyond_the_window_wait,
        requests_beyond_the_window_are_refused,
        unread_answers_refuse_further_requests,
        each_write_makes_room_for_one_way_requests,
        one_way_requests_wait_for_room;
    long:
        short_messages_pass_long_ones,
        few_parts_are_under_way,
        long_calls_can_be_dropped_while_they_are_sent,
        long_answers_end_with_their_caller,
        a_long_call_that_is_late_was_not_sent,
        a_peer_that_confirms_no_part_is_disconnected,
        long_answers_are_sent_before_a_close;
}
