//! Members in separate processes: raft_server members alone, and among real etcd members. In these tests
//! "ours" means a raft_server member.
//!
//! | what | tests |
//! |---|---|
//! | three of ours under load | `twenty_thousand_writes_of_sixteen_clients_survive_five_kills_of_the_leader` |
//! | among etcd members | `two_etcd_members_and_one_of_ours_are_one_cluster`, `one_etcd_member_and_two_of_ours_are_one_cluster` |
//! | away for long | `a_member_away_for_longer_than_the_log_comes_back_by_the_snapshot_of_an_etcd`, `an_etcd_away_for_longer_than_the_snapshot_count_follows_a_leader_of_ours`, `a_member_away_for_longer_than_the_log_comes_back_by_a_snapshot_of_ours` |
//! | a backup | `a_member_of_ours_gets_the_keys_of_etcd_members_that_were_restored` |
//! | added and removed | `a_member_of_ours_joins_at_run_time_and_learns_that_it_was_removed` |
//! | for etcd members | `a_leader_of_ours_keeps_the_leases_of_etcds_clients`, `a_leader_of_ours_promotes_learners_of_either_kind` |
//! | entries that it cannot apply | `a_member_of_ours_stops_at_the_entry_that_enables_users`, `a_member_of_ours_with_another_limit_of_learners_stops_until_it_has_that_of_the_others` |
//! | parted | `a_member_whose_packets_vanish_accepts_nothing_and_is_back_within_two_election_timeouts`, `a_member_whose_messages_are_cut_accepts_nothing_and_is_back_within_two_election_timeouts` |
//! | all at once | `all_members_killed_at_once_lose_nothing_that_was_acknowledged`, `members_that_are_ended_in_order_come_back_as_they_were` |
//! | upgrades | `members_of_the_release_are_replaced_one_by_one_under_writes`, `members_of_the_release_are_replaced_beside_an_etcd`, `etcd_members_are_upgraded_beside_one_of_ours_and_the_clusters_version_rises` |
//! | data of releases | `the_data_of_the_first_release_open_whole`, `the_data_of_0_9_0_open_whole` |
//! | disks | `all_members_without_power_at_once_lose_nothing_that_was_acknowledged`, `followers_whose_disk_stands_still_acknowledge_nothing`, `a_member_without_space_for_a_snapshot_goes_on`, `a_member_that_lost_what_it_promised_does_not_start_and_is_replaced` |
//! | URLs | `members_ask_each_other_at_sockets_and_at_addresses_with_a_zone`, `a_first_start_that_fails_because_of_an_address_can_be_corrected`, `a_member_starts_again_at_another_address_with_the_same_initial_cluster` |
//! | TLS | `members_with_certificates_of_their_own_making_are_one_cluster`, `members_and_clients_check_each_others_certificates`, `a_running_cluster_changes_to_https_member_by_member`, `flags_for_certificates_that_cannot_work_are_refused_before_anything_is_written` |
//! | containers | `members_without_io_uring_are_one_cluster_and_survive_restarts`, `the_recipe_for_containers_starts_a_cluster` |
//! | data directories, limits, probes, the log | `operation.rs` |
//! | clients and operators | `clients_are_served_by_any_member_and_operators_see_how_it_is`, `a_log_has_one_line_for_each_peer_and_cause` |
#![allow(missing_docs, unreachable_pub, reason = "modules of a test")]

mod alone;
mod certificates;
mod clients;
mod cluster;
mod containers;
mod disk;
mod door;
mod duties;
mod etcd_upgrades;
mod etcdctl;
mod full;
mod history;
mod joining;
mod keys;
mod load;
mod losses;
mod member;
mod mixed;
mod network;
mod operation;
mod partition;
mod power;
mod restarts;
mod restored;
mod rolling_upgrade;
mod seccomp;
mod secure;
mod status;
mod stored;
mod tell;
mod torn;
mod urls;
mod users;
