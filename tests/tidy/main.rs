//! Checks on the source tree itself.
//!
//! Each rule is a function from text to complaints, and each complaint says what to do. The unit tests of a
//! rule show on small examples that it can fail.

mod documents;
mod imports;
mod packages;
mod prose;
mod shape;
mod source;
mod troubleshooting;
mod words;

use source::Tree;

/// Fails with every complaint at once.
fn assert_tidy(complaints: &[String]) {
    assert!(complaints.is_empty(), "\n\n{}\n", complaints.join("\n"));
}

fn of_each(rule: impl Fn(&source::File) -> Vec<String>) {
    let complaints: Vec<_> = Tree::read().rust().flat_map(rule).collect();
    assert_tidy(&complaints);
}

#[test]
fn modules_import_only_the_layers_below_them() {
    of_each(imports::layers);
}

#[test]
fn the_member_imports_only_from_earlier_layers_and_never_in_a_circle() {
    let tree = Tree::read();
    let member = imports::Member::of(&tree);
    assert_tidy(&[member.layers(), member.circles()].concat());
}

#[test]
fn the_modules_of_ctl_never_import_each_other_in_a_circle() {
    assert_tidy(&imports::Member::ctl(&Tree::read()).circles());
}

#[test]
fn the_node_of_the_member_stays_in_its_module() {
    let tree = Tree::read();
    let member = imports::Member::of(&tree);
    assert_tidy(&member.node_files());
}

#[test]
fn the_logic_of_the_member_does_no_io_of_its_own() {
    assert_tidy(&imports::Member::of(&Tree::read()).sans_io());
}

#[test]
fn the_two_halves_of_perf_meet_at_saved_results() {
    of_each(imports::halves_of_perf);
}

#[test]
fn monoio_is_named_in_the_driver_alone() {
    of_each(imports::monoio);
}

#[test]
fn proto_reads_no_clock_and_touches_no_socket() {
    of_each(imports::sans_io);
}

#[test]
fn unsafe_monoio_features_are_not_used() {
    of_each(words::monoio_rules);
}

#[test]
fn no_unfinished_code_is_left() {
    of_each(words::unfinished);
}

#[test]
fn the_library_logs_only_through_its_observer() {
    of_each(words::logging);
}

#[test]
fn unsafe_code_is_in_the_files_that_may_hold_it() {
    of_each(shape::unsafe_files);
}

#[test]
fn no_text_names_a_machine_or_how_it_was_written() {
    let complaints: Vec<_> = Tree::read().files.iter().flat_map(words::of_no_concern).collect();
    assert_tidy(&complaints);
}

#[test]
fn published_crates_have_settings_for_docs_rs_and_a_readme_that_stands_alone() {
    let tree = Tree::read();
    assert!(packages::published(&tree).count() >= 7, "the manifests were not found");
    for manifest in packages::published(&tree) {
        assert_tidy(&[packages::docs_rs(manifest), packages::readme_links(&tree, manifest)].concat());
    }
}

#[test]
fn cargo_test_covers_every_published_crate() {
    let tree = Tree::read();
    for manifest in packages::published(&tree) {
        assert_tidy(&packages::default_member(&tree, manifest));
    }
}

#[test]
fn documents_and_settings_name_only_what_is_there() {
    let tree = Tree::read();
    let settings = tree.files.iter().filter(|file| file.path.ends_with(".toml"));
    let files = tree.documents().chain(settings);
    let complaints: Vec<_> = files.flat_map(|file| documents::dead_links(&tree, file)).collect();
    assert_tidy(&complaints);
    let complaints: Vec<_> =
        tree.documents().flat_map(|file| documents::dead_headings(&tree, file)).collect();
    assert_tidy(&complaints);
}

#[test]
fn code_and_scripts_name_only_pages_that_are_there() {
    let tree = Tree::read();
    let files = tree.files.iter().filter(|file| !file.is_a_rule());
    assert_tidy(&files.flat_map(|file| documents::dead_pages(&tree, file)).collect::<Vec<_>>());
}

#[test]
fn documents_name_versions_instead_of_commits() {
    assert_tidy(&Tree::read().documents().flat_map(documents::commit_hashes).collect::<Vec<_>>());
}

#[test]
fn documents_use_the_terms_of_the_field() {
    assert_tidy(&Tree::read().documents().flat_map(prose::banned_words).collect::<Vec<_>>());
}

#[test]
fn the_rustdoc_has_every_page_of_its_package() {
    let tree = Tree::read();
    let text_of = |path| &tree.files.iter().find(|file| file.path == path).expect("it is there").text;
    let elsewhere = ["crate.md", "openraft.md"];
    for (directory, manual) in
        [("docs/transport/", "src/manual.rs"), ("member/docs/", "member/src/manual.rs")]
    {
        let pages = tree.documents().filter_map(|file| file.path.strip_prefix(directory));
        for page in pages.filter(|page| !elsewhere.contains(page)) {
            assert!(text_of(manual).contains(&format!("{page}\"")), "add {page} to {manual}");
        }
    }
}

#[test]
fn code_in_documents_is_that_of_an_example() {
    let tree = Tree::read();
    let of = |path| tree.files.iter().find(|file| file.path == path).expect("it is there");
    let either = |paths: &[&'static str]| source::File {
        path: paths.join(" or "),
        text: paths.iter().map(|&path| &*of(path).text).collect(),
    };
    let machines = either(&[
        "member/examples/notes/program.rs",
        "member/examples/map.rs",
        "member/examples/sqlite/queue.rs",
    ]);
    assert_tidy(&documents::excerpts(of("member/docs/guide.md"), &machines));
    let sharded = either(&[
        "member/examples/names/program.rs",
        "member/examples/redis/src/cluster.rs",
        "member/examples/redis/src/main.rs",
        "member/examples/redis/src/store.rs",
    ]);
    assert_tidy(&documents::excerpts(of("member/docs/shards.md"), &sharded));
    for page in ["README.md", "docs/transport/crate.md"] {
        assert_tidy(&documents::excerpts(of(page), of("examples/ping.rs")));
    }
    let engines = either(&["examples/ping.rs", "examples/own_messages_on_tokio.rs"]);
    assert_tidy(&documents::excerpts(of("docs/transport/guide.md"), &engines));
    let openraft = either(&[
        "openraft/v09/examples/own_storage.rs",
        "openraft/examples/changeover/main.rs",
        "openraft/examples/map/mod.rs",
    ]);
    assert_tidy(&documents::excerpts(of("docs/transport/openraft.md"), &openraft));
}

#[test]
fn tables_of_tests_name_only_what_is_there() {
    let tree = Tree::read();
    let tests = tree.rust().filter(|file| file.layer().is_none() && !file.path.starts_with("member/src/"));
    let functions = documents::function_names(&tree);
    let complaints: Vec<_> = tests.flat_map(|file| documents::dead_tests(&functions, file)).collect();
    assert_tidy(&complaints);
}

#[test]
fn files_of_tests_are_compiled_for_tests_alone() {
    of_each(shape::test_files);
}

#[test]
fn scripts_can_be_executed() {
    assert_tidy(&shape::not_executable(&Tree::read()));
}
