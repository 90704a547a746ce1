//! The calls with which Kamaji creates and deletes a tenant, and that tenant's API server.

use drover_etcdtypes::pb;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use tonic::Code;

use super::server::ApiServer;
use super::workload::{MAPS, Workload, version, watch};
use crate::etcd::{Etcd, dial, range, range_all};
use crate::programs::confined;

/// The user that [`ApiServer::on_drover`] connects as.
const USER: &str = "kubernetes";
/// Kamaji names the role and the prefix after the UID of the tenant.
const SCHEMA: &str = "0b9e1c52-6d1f-4a7e-9c3b-2f8a5d7e4c10";

async fn run_tenant() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let kamaji = etcd.client(1);
    let tenant = dial(&etcd.cluster.certs().dialer(Some(USER)), &etcd.address(1));
    let [key, range_end] = ['/', '0'].map(|last| bytes::Bytes::from(format!("/{SCHEMA}{last}")));
    let get_user = || kamaji.call(pb::AuthUserGetRequest { name: USER.into() });
    let assert_no_tenant = async || {
        assert_eq!(get_user().await.unwrap_err().message(), "etcdserver: user name not found");
        let role = kamaji.call(pb::AuthRoleGetRequest { role: SCHEMA.into() }).await;
        assert_eq!(role.unwrap_err().message(), "etcdserver: role name not found");
        assert_eq!(kamaji.call(range_all()).await.unwrap().count, 0);
    };

    assert_no_tenant().await;
    let name = USER.into();
    let options = Some(pb::UserAddOptions { no_password: true });
    kamaji
        .call(pb::AuthUserAddRequest { name, password: "unused".into(), options, ..Default::default() })
        .await
        .unwrap();
    kamaji.call(pb::AuthRoleAddRequest { name: SCHEMA.into() }).await.unwrap();
    let perm_type = pb::permission::Type::Readwrite.into();
    let perm = Some(pb::Permission { perm_type, key: key.clone(), range_end: range_end.clone() });
    kamaji.call(pb::AuthRoleGrantPermissionRequest { name: SCHEMA.into(), perm }).await.unwrap();
    kamaji.call(pb::AuthUserGrantRoleRequest { user: USER.into(), role: SCHEMA.into() }).await.unwrap();
    assert_eq!(get_user().await.unwrap().roles, [SCHEMA]);

    let server =
        ApiServer::on_drover(&etcd, &[&format!("--etcd-prefix=/{SCHEMA}"), "--etcd-compaction-interval=0"]).await;
    let mut workload = Workload::default();
    let start = version(&server.get(MAPS).await);
    let work = async {
        workload.round(&server).await;
        workload.finish(&server).await
    };
    let (written, watched) = tokio::join!(work, tokio::time::timeout(10 * TIMEOUT, watch(&server, start)));
    assert_eq!(watched.unwrap(), written);
    assert_eq!(tenant.call(range(range_end.clone())).await.unwrap_err().code(), Code::PermissionDenied);
    drop(server);

    kamaji.call(pb::AuthRoleDeleteRequest { role: SCHEMA.into() }).await.unwrap();
    let is_denied = async || tenant.call(range(key.clone())).await.err().ok_or("allowed");
    assert_eq!(eventually("the revocation", is_denied).await.code(), Code::PermissionDenied);
    assert!(kamaji.call(pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await.unwrap().deleted > 0);
    kamaji.call(pb::AuthUserDeleteRequest { name: USER.into() }).await.unwrap();
    assert_no_tenant().await;
}

#[test]
#[ignore = "deep tier"]
fn a_tenants_api_server_needs_only_the_prefix_that_kamaji_grants_as_root() {
    confined(run_tenant());
}
