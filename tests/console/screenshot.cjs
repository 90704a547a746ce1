// Saves a screenshot of a node's console, but with the files of this checkout, so that a change needs no build.
//
//   node tests/console/screenshot.cjs URL FILE [light|dark] [WIDTH]

const { launch, useCheckout } = require("./browser.cjs");

async function main(url, file, colorScheme = "light", width = "1280") {
  await using browser = await launch();
  const page = await browser.newPage({ colorScheme, viewport: { width: Number(width), height: 800 } });
  page.on("pageerror", console.error);
  await useCheckout(page);
  await page.goto(url);
  await page.waitForTimeout(3000);
  await page.screenshot({ path: file, fullPage: true });
}

main(...process.argv.slice(2));
