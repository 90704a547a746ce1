//! The tarball, the Debian package and their systemd units.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::process::Command;

use super::readme::run_first_session;
use super::sandbox::{Host, Sandbox, wait_output};
use super::{in_checkout, output, package, read, run, try_run};

const UNITS: [&str; 3] = ["drover.service", "drover-backup.service", "drover-standby.service"];

/// A setting of an installed unit.
fn unit_setting(root: &Path, unit: &str, name: &str) -> String {
    let unit = read(root.join(format!("usr/lib/systemd/system/{unit}.service")));
    unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).expect(name).to_owned()
}

/// The id of an installed user, which is also that of its group.
fn user_id(root: &Path, name: &str) -> u32 {
    let users = read(root.join("etc/passwd"));
    let start = format!("{name}:x:");
    users.lines().find_map(|line| line.strip_prefix(&start)?.split(':').next()?.parse().ok()).expect(name)
}

/// Starts an installed unit on a host of its own, with its user, its variables, its umask and its one writable directory.
fn start_unit<'a>(sandbox: &'a Sandbox, name: &str, variables: &[(&str, &str)]) -> Host<'a> {
    let root = sandbox.root();
    let setting = |setting: &str| unit_setting(&root, name, setting);
    let state = format!("/var/lib/{}", setting("StateDirectory"));
    let mut host = sandbox.host(name, user_id(&root, &setting("User")), Some(&state));
    let mode = u32::from_str_radix(&setting("StateDirectoryMode"), 8).unwrap();
    fs::set_permissions(sandbox.dir().join("volumes").join(name), fs::Permissions::from_mode(mode)).unwrap();
    host.env.extend(variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
    let file = read(root.join(setting("EnvironmentFile").trim_start_matches(['-', '/'])));
    host.start(&["sh", "-aec", &format!("{file}\numask {}\nexec {}", setting("UMask"), setting("ExecStart"))]);
    host
}

/// The follower's unit can read every file that the schedule's unit has written, and the node's user can read none.
fn assert_only_the_follower_shares_the_backups(root: &Path, backup: &Host<'_>) {
    let verify = ["drover", "backup", "verify", "/var/lib/drover-backup/repository"];
    let [user, group] =
        ["User", "SupplementaryGroups"].map(|name| user_id(root, &unit_setting(root, "drover-standby", name)));
    run(&mut backup.command_as(user, group, &verify));
    let node = user_id(root, "drover");
    let error = try_run(&mut backup.command_as(node, node, &verify)).unwrap_err();
    assert!(error.contains("Permission denied"), "{error}");
}

fn assert_complete(prefix: &Path, zsh_directory: &str) {
    for file in [
        "man/man1/drover.1.gz",
        "man/man1/drover-server.1.gz",
        "bash-completion/completions/drover",
        "fish/vendor_completions.d/drover.fish",
        &format!("zsh/{zsh_directory}/_drover"),
        "drover/alerts.yaml",
        "drover/helm/alerts.yaml",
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

/// Has systemd check the units, which includes that their program exists under `root`.
fn verify_unit(root: &Path) {
    let mut verify = Command::new("systemd-analyze");
    verify.args(["verify", "--man=no", "--recursive-errors=no", "--root"]).arg(root).args(UNITS);
    let verified = output(&mut verify);
    assert!(verified.status.success() && verified.stderr.is_empty(), "{verified:?}");
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
#[ignore = "deep tier"]
async fn the_tarball_runs_the_first_session_with_only_glibc_as_root() {
    let sandbox = Sandbox::new();
    let tarball = package("tar", sandbox.dir());
    let prefix = sandbox.root().join("usr/local");
    run(Command::new("tar").args(["--strip-components=1", "-xf"]).arg(tarball).arg("-C").arg(&prefix));
    assert_complete(&prefix, "site-functions");
    verify_unit(&sandbox.root());
    run_first_session(&sandbox).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn the_debian_package_runs_the_first_session_and_its_units_and_a_purge_keeps_the_data_as_root() {
    let sandbox = Sandbox::new();
    let deb = package("deb", sandbox.dir());
    let root = sandbox.root();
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

    // Make the host's volume the directory that dpkg sees.
    let installed_data = root.join("var/lib/drover");
    fs::create_dir(&installed_data).unwrap();
    std::os::unix::fs::symlink(&installed_data, sandbox.dir().join("volumes/drover")).unwrap();
    let node = start_unit(&sandbox, "drover", &[]);
    node.wait_ready(7400).await;
    node.drover("kv put greeting hello");
    node.stop();
    dpkg("--purge", "drover");
    assert!(!prefix.join("bin/drover").exists() && installed_data.join("identity").exists());
    dpkg("--install", deb.to_str().unwrap());
    let node = start_unit(&sandbox, "drover", &[("ARGS", "--insecure --listen 0.0.0.0:7400 --advertise drover:7400")]);
    node.wait_ready(7400).await;
    assert_eq!(node.drover("kv get greeting"), "hello");

    for user in ["drover-backup", "drover-standby"] {
        assert_eq!(root.join("etc/default").join(user).metadata().unwrap().mode() & 0o777, 0o600);
        assert!(read(root.join("etc/passwd")).contains(&format!("{user}:x:")));
    }
    let backup = start_unit(&sandbox, "drover-backup", &[("DROVER_ENDPOINTS", "drover:7400")]);
    let list = backup.command(&["drover", "backup", "list", "/var/lib/drover-backup/repository"]);
    wait_output(list, |list| list.contains("complete")).await;
    assert_only_the_follower_shares_the_backups(&root, &backup);
    backup.stop();
}

#[test]
fn systemd_rates_the_exposure_of_each_unit_at_most_two_in_ten() {
    for unit in UNITS {
        let unit = in_checkout("deploy/systemd").join(unit).canonicalize().unwrap();
        run(Command::new("systemd-analyze").args(["security", "--offline=true", "--threshold=20"]).arg(unit));
    }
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
