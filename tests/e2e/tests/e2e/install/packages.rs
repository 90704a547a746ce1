//! The tarball, the Debian package and their systemd unit.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::readme::run_first_session;
use super::sandbox::Sandbox;
use super::{in_checkout, output, package, read, run, try_run};

fn unit_setting(prefix: &Path, name: &str) -> String {
    let unit = read(prefix.join("lib/systemd/system/drover.service"));
    unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap().to_owned()
}

fn assert_complete(prefix: &Path, zsh_directory: &str) {
    for file in [
        "man/man1/drover.1.gz",
        "man/man1/drover-server.1.gz",
        "bash-completion/completions/drover",
        "fish/vendor_completions.d/drover.fish",
        &format!("zsh/{zsh_directory}/_drover"),
        "drover/alerts.yaml",
        "doc/drover/LICENSE",
        "doc/drover/NOTICE",
        "doc/drover/docs/concepts.svg",
        "doc/drover/proto/drover/v1/kv.proto",
    ] {
        assert!(prefix.join("share").join(file).metadata().is_ok_and(|file| file.len() > 0), "{file}");
    }
    let doc = prefix.join("share/doc/drover");
    let copyright = read(doc.join("copyright"));
    let assert_exists = |glob: &str| {
        run(Command::new("sh").args(["-c", &format!("ls {glob}")]).current_dir(doc.join("licenses")));
    };
    assert_exists("tikv-jemalloc-sys-*/jemalloc/COPYING tokio-1*/LICENSE");
    for library in fs::read_dir(prefix.join("lib/drover")).unwrap() {
        let name = library.unwrap().file_name().into_string().unwrap();
        assert_exists(copyright.lines().find(|line| line.contains(&name)).unwrap().split_once("; ").unwrap().1);
    }
}

/// Has systemd check the unit, which includes that its program exists under `root`.
fn verify_unit(root: &Path) {
    let mut verify = Command::new("systemd-analyze");
    verify.args(["verify", "--man=no", "--recursive-errors=no", "--root"]).arg(root).arg("drover.service");
    let verified = output(&mut verify);
    assert!(verified.status.success() && verified.stderr.is_empty(), "{verified:?}");
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
#[ignore = "deep tier"]
async fn the_tarball_runs_the_first_session_with_only_glibc_as_root() {
    let sandbox = Sandbox::new();
    let (tarball, prefix) = (package("tar", sandbox.dir()), sandbox.root().join("usr/local"));
    run(Command::new("tar").args(["--strip-components=1", "-xf"]).arg(tarball).arg("-C").arg(&prefix));
    assert_complete(&prefix, "site-functions");
    verify_unit(&sandbox.root());
    run_first_session(&sandbox).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn the_debian_package_runs_the_first_session_and_its_unit_and_a_purge_keeps_the_data_as_root() {
    let sandbox = Sandbox::new();
    let (deb, root) = (package("deb", sandbox.dir()), sandbox.root());
    let prefix = root.join("usr");
    sandbox.add_tools(&["sh", "rm", "systemd-sysusers"]);
    fs::create_dir_all(root.join("var/lib/dpkg")).unwrap();
    // dpkg runs the maintainer scripts inside the root, where systemd-sysusers needs /proc.
    run(sandbox.enter().args(["mount", "-t", "proc", "proc"]).arg(root.join("proc")));
    let dpkg = |action: &str, what: &str| {
        let options = ["--force-depends", "--force-unsafe-io", "--path-include=*", "--log=/dev/null"];
        run(sandbox.enter().args(["dpkg", "--root"]).arg(&root).args(options).args([action, what]))
    };
    dpkg("--install", deb.to_str().unwrap());
    assert_complete(&prefix, "vendor-completions");
    verify_unit(&root);
    run_first_session(&sandbox).await;

    let (users, user) = (read(root.join("etc/passwd")), format!("{}:x:", unit_setting(&prefix, "User")));
    let uid = users.lines().find_map(|line| line.strip_prefix(&user)?.split(':').next()?.parse().ok()).unwrap();
    let data = format!("/var/lib/{}", unit_setting(&prefix, "StateDirectory"));
    let (variables, start) = (unit_setting(&prefix, "EnvironmentFile"), unit_setting(&prefix, "ExecStart"));
    let script = format!(". {}; exec {start}", variables.trim_start_matches('-'));
    // Make the host's volume the directory that dpkg sees.
    let installed_data = root.join(&data[1..]);
    fs::create_dir(&installed_data).unwrap();
    std::os::unix::fs::symlink(&installed_data, sandbox.dir().join("volumes/server")).unwrap();
    let with_service = async |line: &str| {
        let mut host = sandbox.host("server", uid, Some(&data));
        host.start(&["sh", "-aec", &script]);
        host.wait_ready(7400).await;
        let out = host.drover(line);
        host.stop();
        out
    };
    with_service("kv put greeting hello").await;
    dpkg("--purge", "drover");
    assert!(!prefix.join("bin/drover").exists() && installed_data.join("identity").exists());
    dpkg("--install", deb.to_str().unwrap());
    assert_eq!(with_service("kv get greeting").await, "hello");
}

#[test]
fn systemd_rates_the_exposure_of_the_unit_at_most_two_in_ten() {
    let unit = in_checkout("deploy/systemd/drover.service").canonicalize().unwrap();
    run(Command::new("systemd-analyze").args(["security", "--offline=true", "--threshold=20"]).arg(unit));
}

#[test]
fn bad_arguments_are_refused_and_write_nothing() {
    let dir = tempfile::tempdir().unwrap();
    for (args, words) in [
        ("rpm", "unknown argument rpm"),
        ("--binary", "--binary needs a path"),
        ("tar --binary missing", "is not a working drover"),
        ("tar --binary /bin/true", "is not a working drover"),
    ] {
        let mut command = Command::new(in_checkout("scripts/package"));
        let error = try_run(command.current_dir(&dir).args(["--out", "out"]).args(args.split(' '))).unwrap_err();
        assert!(error.contains(words), "{error}");
        assert!(!dir.path().join("out").exists());
    }
}
