//! Malicious and broken peers against real transports: the process keeps running, each rejection has a clear
//! reason, other peers are not affected and memory is freed.
//!
//! # Sharp edges (protocol section 17)
//!
//! | # | input on which etcd crashes or uses unbounded resources | test |
//! |---|---|---|
//! | 1, 2 | counts and lengths in msgappv2 | `impossible_counts_are_rejected_before_memory_is_allocated` |
//! | 3 | an entry, a message that is not protobuf | `an_entry_that_is_not_protobuf_is_rejected`, `an_invalid_message_is_rejected` |
//! | 4 | a legal length on the `message` stream | `an_incomplete_frame_uses_only_the_memory_of_the_bytes_received`, `a_huge_declared_frame_length_allocates_no_memory` |
//! | 5 | length of a snapshot's message | `an_invalid_snapshot_message_is_rejected_with_etcds_error_text` |
//! | 6 | body of `POST /raft` | `an_endless_chunked_body_is_rejected_at_the_limit`, `a_length_over_the_limit_is_rejected_before_reading` |
//! | 7 | a response with a bad version | `an_invalid_version_is_rejected_with_any_status` |
//! | 8 | a request with a bad version | `a_request_with_an_invalid_version_is_answered_with_400` |
//! | 9 | a field whose length overflows | `a_field_longer_than_its_message_is_rejected` |
//! | 10 | deep nesting | `deeply_nested_groups_do_not_overflow_the_stack`, `deeply_nested_messages_do_not_overflow_the_stack` |
//! | 11 | MsgSnap without a snapshot | `a_snapshot_without_metadata_is_a_snapshot_at_0` |
//! | 12, 13 | invalid or very many `X-PeerURLs` | `invalid_announced_urls_are_ignored`, `remotes_are_learned_at_a_limited_rate`, `unknown_senders_are_limited_and_replace_only_unused_remotes` |
//! | 14 | spaces around a peer URL | `whitespace_around_a_url_is_removed` |
//! | 15 | an endless rejection | `an_endless_rejection_is_read_only_up_to_a_limit`, `an_endless_response_is_read_up_to_its_limit` |
//! | 16 | a post without a response | `a_post_without_a_response_times_out_and_the_next_message_is_posted` |
//! | 17 | a probe without a response | `an_unresponsive_target_does_not_block_its_prober` |
//! | 18 | foreign `from` values as labels | `unknown_ids_and_addresses_use_a_bounded_number_of_label_values` |
//! | 19 | messages queued when a stream is replaced | `messages_to_a_member_that_left_are_reported_once`, `detach_returns_messages_not_known_to_be_written` |
//! | 20 | a message other than an append in msgappv2 | `the_head_is_omitted_only_if_nothing_is_lost` |
//! | 21 | entries with a gap | `entries_with_a_gap_are_dropped_and_the_stream_stays_up` |
//! | 22 | AppEntries first | `app_entries_before_any_message_have_term_and_index_zero` |
//! | 23 | a message without an entry that raft accesses | `a_message_without_a_required_entry_is_dropped_and_the_stream_stays_up` |
//!
//! # Limits
//!
//! | limit | test |
//! |---|---|
//! | connections without a handshake | `the_oldest_idle_connection_of_an_address_is_closed_at_the_limit`, `a_member_connects_while_unknown_senders_occupy_all_handshake_slots` |
//! | failed handshakes | `an_address_with_too_many_failures_is_not_answered_and_others_are`, `a_member_connects_from_an_address_with_many_failed_handshakes`, `a_forged_member_id_does_not_use_up_the_limits_of_that_member`, `rejected_members_behind_one_address_do_not_use_up_its_tokens`, `the_tables_are_bounded` |
//! | a request head: bytes, headers, time | `an_oversized_request_head_is_rejected_before_it_is_buffered`, `a_request_head_sent_too_slowly_is_closed_after_five_seconds`, `an_idle_connection_is_closed_after_ten_seconds` |
//! | how often a head is parsed | `a_head_split_anywhere_is_the_head_in_one_piece`, `the_end_is_found_at_any_split` |
//! | strictness | `requests_with_ambiguous_framing_are_rejected_and_the_data_after_them_is_never_read`, `request_smuggling_is_rejected`, `responses_with_ambiguous_framing_are_rejected` |
//! | chunk headers and their share of the data | `malformed_chunks_are_rejected`, `chunks_with_too_much_framing_are_rejected`, `messages_split_into_chunks_of_one_byte_arrive` |
//! | a frame, its entries | `declared_lengths_over_the_limits_are_refused_before_their_bytes_arrive`, `entries_of_one_frame_are_limited_in_sum` |
//! | partial frames | `many_are_bounded_together_and_one_large_frame_always_finishes` |
//! | queued messages | `a_client_that_does_not_read_uses_no_more_memory_than_its_send_queue`, `the_queues_of_all_transports_share_one_limit` |
//! | concurrent snapshots, their size and duration | `a_receiver_accepts_two_snapshots_at_once_and_answers_503_to_the_third`, `a_database_over_the_size_limit_is_rejected`, `a_snapshot_sender_that_stalls_or_sends_too_slowly_times_out` |
//! | concurrent bodies and their duration | `a_body_over_the_limit_of_concurrent_bodies_is_rejected_and_the_others_complete`, `eight_bodies_of_one_member_are_read_at_once_and_other_senders_are_not_affected`, `a_trickling_body_times_out_after_30_s`, `a_large_body_may_arrive_over_a_slow_link` |
//! | posts in flight and their connections | `four_posts_in_flight_and_sixty_four_queued_are_accepted`, `the_bytes_of_queued_posts_are_bounded`, `the_least_recently_used_idle_connection_is_closed_at_the_limit` |
//! | remotes | `one_remote_is_learned_per_second`, `added_remotes_stay_and_learned_ones_expire` |
//! | replacements of a stream | `only_the_newest_of_rapidly_replaced_streams_stays_open`, `a_member_that_reconnects_too_often_must_wait_and_only_its_newest_connection_is_kept` |
//! | the body of a rejection | `an_endless_rejection_is_read_only_up_to_a_limit`, `a_dial_does_not_wait_for_a_missing_rejection_text` |
//! | links: frames, echoes, requests | `an_invalid_frame_ends_a_link_that_the_attacker_dialled`, `a_flood_of_heartbeats_from_a_peer_that_does_not_read_is_bounded`, `requests_beyond_the_limit_are_refused` |
//! | timeouts | `a_stream_without_data_is_silent_after_the_read_timeout`, `a_write_without_progress_stalls_after_the_timeout`, `a_connect_without_an_answer_times_out`, `a_dial_with_a_response_sent_byte_by_byte_times_out` |
//! | injected faults | `held_messages_are_limited_by_number_and_bytes` |
//!
//! # Threats
//!
//! | threat | test |
//! |---|---|
//! | bytes before the handshake | `a_connection_that_does_not_speak_http_is_closed_without_a_response`, `http_2_is_rejected`, `random_bytes_are_harmless` |
//! | endless or slow heads, idle connections | the limits above |
//! | request smuggling, keep-alive | `nothing_is_read_after_a_rejected_request`, `data_after_a_stream_request_closes_the_connection`, `a_client_that_sends_data_on_a_stream_is_disconnected` |
//! | corrupt data in valid frames | `damaged_messages_decode_as_with_prost`, `damaged_streams_never_panic`; there is no checksum yet |
//! | proxies and other clients | all of `proxies.rs`: valid requests are served and ambiguous ones rejected |
//! | wrong `to` | `messages_with_a_wrong_sender_or_receiver_are_dropped_and_the_stream_stays_up`, `a_rejected_stream_request_gets_etcds_response` |
//! | another cluster | `a_410_from_another_cluster_does_not_report_our_removal`, `members_of_different_clusters_reject_each_other` |
//! | a repeated handshake | `only_the_newest_of_rapidly_replaced_streams_stays_open`: the newest connection wins, at a limited rate |
//! | slow reader | `a_slow_reader_uses_no_more_memory_than_its_send_queue`, `heartbeats_do_not_pile_up_behind_a_slow_write` |
//! | slow writer | `a_slow_frame_ends_the_stream_after_the_window`, `a_large_frame_may_arrive_at_64_kbit_per_second` |
//! | half-open | `streams_to_a_frozen_etcd_time_out_and_recover`, `a_stream_without_data_is_silent_after_the_read_timeout` |
//! | no free file descriptors | `a_listener_without_descriptors_does_not_spin_and_accepts_again_later`, `a_lack_of_descriptors_is_reported_and_streams_recover` |
//! | a stream that never pauses | `a_stream_that_always_has_data_does_not_block_its_core` |
//! | applications that panic or send continuously | `a_panic_in_process_closes_the_stream_which_then_reconnects`, `an_application_that_sends_continuously_does_not_block_the_core` |
//! | certificates, handshakes | `wrong_certificates_are_refused_until_they_are_replaced`, `a_thousand_slow_handshakes_do_not_delay_heartbeats` |
//! | volume of logs | none: the library writes no logs, it reports events to the application's observer |

mod callbacks;
mod descriptors;
mod dialled;
mod fairness;
mod handshake;
mod links;
mod post;
mod proxies;
mod server;
mod sharp_edges;
mod streams;
mod unknown_senders;
