// One browser tab, used as a person uses it: by labels and visible text.

import assert from "node:assert/strict";
import axe from "axe-core";

/** @typedef {(tab: Tab, cluster: import("./cluster.js").Cluster) => Promise<void>} Test */

export class Tab {
  /** @type {string[]} Script errors and violations of policy or layout. Each fails the test. */
  faults = [];

  /** @param {import("playwright-core").Page} page */
  constructor(page) {
    this.page = page;
    page.setDefaultTimeout(180_000);
    page.on("pageerror", (error) => this.faults.push(error.message));
    page.on("console", (message) => {
      const isRefusedCall = /\/(v3\/.*|metrics)$/.test(message.location().url);
      if (message.type() === "error" && !isRefusedCall) this.faults.push(message.text());
    });
  }

  /** @param {import("./cluster.js").Member} member */
  async open(member, view = "") {
    await this.page.goto(`${member.url}/console/#${view}`);
  }

  /** @param {string} selector @param {string | RegExp} hasText */
  async sees(selector, hasText) {
    await this.page.locator(selector, { hasText }).first().waitFor();
  }

  /** @param {string} text */
  async lacks(text) {
    assert(!(await this.page.content()).includes(text), `the page contains ${text}`);
  }

  /** @param {string} text */
  async click(text) {
    await this.page.locator("a, button", { hasText: text }).first().click();
  }

  /** @param {Record<string, string>} fields by label */
  async submit(fields) {
    for (const [label, text] of Object.entries(fields)) await this.page.getByLabel(label).fill(text);
    await this.page.keyboard.press("Enter");
  }

  /** @param {number} position from 1 */
  column(position) {
    return this.page.locator(`td:nth-child(${position})`).allTextContents();
  }

  /** Checks layout and accessibility, narrow and dark, then wide and light. @param {string} name */
  async looksRight(name) {
    const { page } = this;
    if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
    for (const width of [360, 1280]) {
      await page.setViewportSize({ width, height: 760 });
      await page.emulateMedia({ colorScheme: width === 360 ? "dark" : "light" });
      const folder = process.env.SCREENSHOTS;
      if (folder) await page.screenshot({ path: `${folder}/${name}-${width}.png` });
      const used = await page.evaluate(() => document.documentElement.scrollWidth);
      if (used > width) this.faults.push(`${name} needs ${used} of ${width} pixels`);
      /** @type {import("axe-core").Result[]} */
      const violations = await page.evaluate("axe.run({preload: false}).then(it => it.violations)");
      this.faults.push(...violations.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0].html}`));
    }
  }
}
