// Calls S3, SQS and DynamoDB with Node's fetch, on a node without TLS.

const assert = require("node:assert/strict");

const [s3, aws] = process.argv.slice(2);

async function text(url, options) {
  const response = await fetch(`http://${url}`, options);
  const body = await response.text();
  assert(response.ok, body);
  return body;
}

async function main() {
  const headers = { "x-amz-target": "DynamoDB_20120810.ListTables" };
  assert.match(await text(aws, { method: "POST", headers, body: "{}" }), /TableNames/);
  assert.match(await text(`${aws}/?Action=ListQueues`), /ListQueuesResponse/);
  await text(`${s3}/work`, { method: "PUT" });
  await text(`${s3}/work/key`, { method: "PUT", body: "data" });
  assert.equal(await text(`${s3}/work/key?1699`), "data");
}

main();
