//! The image's default command, and the Compose file.

use drover_config::PORTS;

use super::image::{self, Image};
use super::sandbox::{Host, Sandbox, wait_success};
use super::{run, strings, text, try_run, yaml};

#[tokio::test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root")]
async fn the_image_serves_alone_and_in_the_compose_cluster_as_root() {
    let sandbox = Sandbox::new();
    let image = Image::build(&sandbox);
    let mut alone = sandbox.host("alone", image.user, Some(&image.volume));
    assert!(try_run(&mut alone.command(&image.argv(&image.default_args))).unwrap_err().contains("--insecure"));
    alone.env.push(("DROVER_TLS_INSECURE".to_owned(), "true".to_owned()));
    alone.start(&image.argv(&image.default_args));
    assert!(alone.drover("init").starts_with("founded cluster"));
    alone.drover("kv put greeting hello");
    assert!(alone.drover("status").contains("warning: node 1: there is no TLS"));
    alone.stop();

    let file = yaml("deploy/compose.yaml").remove(0);
    let mut services = file["services"].as_object().unwrap().clone();
    assert!(services.values().all(|service| service["image"] == image::NAME));
    let init = image.argv(&strings(&services.remove("init").unwrap()["command"]));
    let mut volumes = file["volumes"].as_object().unwrap().clone();
    let mut nodes = Vec::new();
    for (name, service) in &services {
        let (volume, path) = text(&service["volumes"][0]).split_once(':').unwrap();
        assert!(volumes.remove(volume).is_some(), "{name} needs a volume of its own");
        let mut host = sandbox.host(name, image.user, Some(path));
        let variables = service["environment"].as_object().unwrap();
        host.env.extend(variables.iter().map(|(name, value)| (name.clone(), text(value).to_owned())));
        host.start(&image.argv(&strings(&service["command"])));
        let mut check = strings(&service["healthcheck"]["test"]);
        assert_eq!(check.remove(0), "CMD");
        wait_success(host.http_probe(name, 7401, "/healthz")).await;
        try_run(&mut host.command(&check)).expect_err("a node without a cluster is not healthy");
        nodes.push((host, check));
    }
    let client = sandbox.host("init", image.user, None);
    assert!(run(&mut client.command(&init)).starts_with("founded cluster"));
    for (host, check) in &nodes {
        wait_success(host.command(check)).await;
    }
    assert!(run(&mut client.command(&init)).contains("already exists"));

    // Like a client of a published port, this one reaches a node but cannot resolve the advertised names.
    let outsider = sandbox.host("outsider", image.user, Some("/etc"));
    outsider.drover(&format!("--endpoints={}:7400 kv put greeting hello", nodes[1].0.address));
    assert_eq!(outsider.drover(&format!("--endpoints={}:7400 kv get greeting", nodes[2].0.address)), "hello");
    use_published_ports(&outsider, &nodes[1].0, &strings(&services["drover-2"]["ports"])).await;
}

/// A published port changes both addresses of a connection, but not the browser's `Host` and `Origin`.
async fn use_published_ports(browser: &Host<'_>, node: &Host<'_>, ports: &[String]) {
    let published = |inner: &str| ports.iter().find_map(|port| port.strip_suffix(&format!(":{inner}"))).unwrap();
    let origin = format!("http://{}", published("7401"));
    let route = format!("::{}:7401", node.address);
    let get =
        |path: &str, header: &str| browser.curl(&["--connect-to", &route, "-H", header, &format!("{origin}{path}")]);
    let own = format!("Origin: {origin}");
    let key = "/v1/kv?key=greeting";
    assert!(run(&mut get("/", "Sec-Fetch-Site: none")).contains("<html"));
    run(&mut get("/v1/status", &own));
    run(get(key, &own).args(["-X", "PUT", "--data-binary", "edited"]));
    assert!(run(&mut get(key, "Host: localhost:7403")).contains("edited"));
    for other in ["Origin: http://127.0.0.1:3000", "Host: db.example", "Host: drover-2", "X-Forwarded-For: 192.0.2.9"] {
        assert!(try_run(&mut get(key, other)).unwrap_err().contains("error: 403"), "{other}");
    }
    for port in PORTS {
        assert!(published(port.usual_port).starts_with("127.0.0.1:"));
        wait_success(get(&format!("/readyz/{}", port.name), &own)).await;
        run(&mut browser.command(&["bash", "-c", &format!(": <>/dev/tcp/{}/{}", node.address, port.usual_port)]));
    }
}
