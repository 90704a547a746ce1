//! Writes, reads and deletes one key. `cargo run -p drover-client --example basic -- 127.0.0.1:7400`

use std::time::Duration;

use drover_client::Client;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let endpoint = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7400".to_owned());
    let client = Client::connect([endpoint]).await?;

    let first = client.put("greeting", "hello").await?;
    client.put("greeting", "good morning").await?;
    let newest = client.get("greeting").await?;
    let earlier = client.get_at("greeting", first).await?;
    show(&format!("now: {newest:?}\nat {first}: {earlier:?}"));

    client.put_ttl("session", "soon gone", Duration::from_secs(60)).await?;
    client.delete("greeting").await?;
    show(&format!("after the delete: {:?}", client.get("greeting").await?));

    // Supply an idempotency key to be able to settle a write whose outcome is unknown.
    let idempotency = client.new_idempotency();
    let kind = drover_client::WriteKind::Put { key: "order".into(), value: "1 kg".into(), ttl_ms: None };
    let options = drover_client::WriteOptions { idempotency: Some(idempotency.clone()), ..Default::default() };
    match client.write(kind, options).await {
        Ok(response) => show(&format!("written: {response:?}")),
        Err(error) if error.is_unknown() => {
            show(&format!("settled: {:?}", client.settle("order", &idempotency).await?))
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

#[allow(clippy::print_stdout)] // Examples print their results.
fn show(text: &str) {
    println!("{text}");
}
