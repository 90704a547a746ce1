//! Follows the Containerfile in a sandbox, which stands in for its base image.

use std::os::unix::fs::MetadataExt;
use std::process::Command;

use super::sandbox::Sandbox;
use super::{in_checkout, package, read, run};

pub const NAME: &str = concat!("localhost/drover:", env!("CARGO_PKG_VERSION"));

#[derive(Default)]
pub struct Image {
    pub user: u32,
    pub volume: String,
    pub default_args: Vec<String>,
    entrypoint: Vec<String>,
}

impl Image {
    pub fn build(sandbox: &Sandbox) -> Self {
        let context = package("dir", sandbox.dir());
        let inside = |path: &str| sandbox.root().join(path.trim_start_matches('/'));
        let argv = |json: &str| serde_json::from_str::<Vec<String>>(json).unwrap();
        sandbox.add_tools(&["install"]);
        let mut image = Self::default();
        for line in read(in_checkout("deploy/Containerfile")).lines().filter(|line| !line.starts_with('#')) {
            match line.split_once(' ').unwrap() {
                ("FROM" | "EXPOSE", _) => {}
                ("COPY", paths) => {
                    let (from, to) = paths.split_once(' ').unwrap();
                    run(Command::new("cp").arg("-al").args([context.join(from), inside(to)]));
                }
                ("RUN", json) => {
                    let mut command = sandbox.enter();
                    run(command.args(["unshare", "--mount-proc", "--root"]).arg(sandbox.root()).args(argv(json)));
                }
                ("USER", ids) => image.user = ids.split_once(':').unwrap().0.parse().unwrap(),
                ("VOLUME", path) => image.volume = path.to_owned(),
                ("ENTRYPOINT", json) => image.entrypoint = argv(json),
                ("CMD", json) => image.default_args = argv(json),
                _ => panic!("this test cannot follow `{line}`"),
            }
        }
        assert_ne!(image.user, 0);
        assert_eq!(inside(&image.volume).metadata().unwrap().uid(), image.user, "a new volume inherits this owner");
        image
    }

    pub fn argv(&self, args: &[String]) -> Vec<String> {
        [&self.entrypoint, args].concat()
    }
}
