//! Unmodified OpenTofu with the AWS provider.

use std::path::{Path, PathBuf};

use drover_testkit::Cluster;
use drover_types::GroupId;

use super::programs::{REST, client};
use super::*;
use crate::programs::jobs::VICTIM;
use crate::programs::{Process, confined, program, script};

/// A working directory whose provider talks to one endpoint.
struct Tofu {
    dir: PathBuf,
    endpoint: String,
}

impl Tofu {
    async fn init(parent: &Path, address: &str, resources: &str) -> Self {
        let executable = PathBuf::from(program("opentofu").get_program());
        let dir = parent.join("opentofu");
        let mirror = executable.parent().unwrap().with_file_name("plugins");
        std::fs::create_dir(&dir).unwrap();
        for name in ["provider.tf", resources] {
            std::fs::copy(script("aws/opentofu").join(name), dir.join(name)).unwrap();
        }
        let settings = format!("provider_installation {{ filesystem_mirror {{ path = {} }} }}", json!(mirror));
        std::fs::write(dir.join("tofurc"), settings).unwrap();
        let tofu = Self { dir, endpoint: format!("http://{address}") };
        tofu.start("init").succeeds(10 * TIMEOUT).await;
        tofu
    }

    fn start(&self, arguments: &str) -> Process {
        let mut tofu = client(program("opentofu"), &self.endpoint);
        tofu.env("HOME", &self.dir).env("TF_CLI_CONFIG_FILE", self.dir.join("tofurc"));
        tofu.args(arguments.split(' ')).args(["-no-color", "-input=false"]);
        Process::start(tofu, self.dir.join("tofu.log"))
    }
}

#[test]
#[ignore = "deep tier"]
fn opentofu_applies_and_then_plans_no_change_as_root() {
    confined(async {
        let aws = Aws::start(Cluster::builder().data_groups(2).set("aws.echo_protections", true)).await;
        let cluster = &aws.cluster;
        let tofu = Tofu::init(cluster.dir(), &aws.address(1), "resources.tf").await;
        let rounds = [
            (false, aws.churn().await, "orders", "Creating..."),
            (true, aws.churn_sqs().await, "jobs", "Modifying..."),
        ];
        for (changed, churn, name, begun) in rounds {
            for group in [vec![GroupId::DEFAULT], cluster.data_groups()].concat() {
                cluster.lead(group, VICTIM, TIMEOUT).await.unwrap();
            }
            let churn = churn.start_paced(&[name], REST);
            let mut apply = tofu.start(&format!("apply -auto-approve -var changed={changed}"));
            let poll = async || {
                apply.assert_running();
                apply.log().find(begun).ok_or("planning")
            };
            wait_until("the first change", 10 * TIMEOUT, poll).await.unwrap();
            cluster.node(VICTIM).kill().unwrap();
            // The provider watches a queue for 25 s after each change, so the moves overlap it.
            churn.wait_moves(1).await;
            cluster.start_all(TIMEOUT).await.unwrap();
            apply.succeeds(20 * TIMEOUT).await;
            eprintln!("the apply overlapped {} moves", churn.moves());
            churn.finish().await;
            tofu.start(&format!("plan -detailed-exitcode -var changed={changed}")).succeeds(10 * TIMEOUT).await;
        }
        tofu.start("destroy -auto-approve -var changed=true").succeeds(20 * TIMEOUT).await;
        assert_eq!(dynamodb(&aws.client(2), "ListTables", json!({})).await["TableNames"], json!([]));
        assert!(sqs(&aws.client(2), "ListQueues", json!({})).await["QueueUrls"][0].is_null());
    });
}

#[test]
#[ignore = "deep tier"]
fn a_bucket_with_its_settings_applies_and_converges_as_root() {
    confined(async {
        let s3 = crate::s3::S3::single().await;
        let tofu = Tofu::init(s3.cluster.dir(), &s3.address(1), "bucket.tf").await;
        for changed in [false, true] {
            for command in ["apply -auto-approve", "plan -detailed-exitcode"] {
                tofu.start(&format!("{command} -var changed={changed}")).succeeds(10 * TIMEOUT).await;
            }
        }
        assert_eq!(s3.client(1).get("/assets?tagging").await.all("Key"), ["team"]);
        tofu.start("destroy -auto-approve -var changed=true").succeeds(10 * TIMEOUT).await;
        assert_eq!(s3.client(1).get("/").await.all("Name"), [""; 0]);
    });
}
