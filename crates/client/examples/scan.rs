//! Writes a few rows and scans them both ways. `cargo run -p drover-client --example scan -- 127.0.0.1:7400`

use drover_client::{Client, End, Interval, ScanQuery};
use futures::TryStreamExt;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let endpoint = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:7400".to_owned());
    let client = Client::connect([endpoint]).await?;
    for city in ["athens", "berlin", "cairo", "delhi", "essen"] {
        client.put(format!("city/{city}"), city.len().to_string()).await?;
    }

    // '0' follows '/', so this covers every key that starts with "city/".
    let cities = Interval::new("city/", End::Key("city0".into()))?;
    show(&format!("{} cities", client.count(cities.clone(), None).await?));

    // Scan page by page. All pages read the same snapshot.
    let mut pages = client.scan(ScanQuery::new(cities.clone()).page(2, 0));
    while let Some(page) = pages.next_page().await? {
        let keys: Vec<_> = page.entries.iter().map(|row| String::from_utf8_lossy(&row.key)).collect();
        show(&format!("page as of {}: {keys:?}", page.read_ts));
    }

    // Stream rows in reverse order.
    let rows = client.scan(ScanQuery::new(cities.clone()).reverse().limit(3)).into_stream();
    let last: Vec<_> = rows.try_collect().await?;
    show(&format!(
        "the last three: {:?}",
        last.iter().map(|row| String::from_utf8_lossy(&row.key)).collect::<Vec<_>>()
    ));

    let done = client.delete_range(cities, |progress| show(&format!("deleted {} so far", progress.deleted))).await?;
    show(&format!("deleted {} in {} batches", done.deleted, done.batches));
    Ok(())
}

#[allow(clippy::print_stdout)] // Examples print their results.
fn show(text: &str) {
    println!("{text}");
}
