// The real processes that one test starts, on free loopback ports.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { request } from "node:https";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { text } from "node:stream/consumers";

/** @type {(bytes: string | Buffer) => string} */
export const base64 = (bytes) => Buffer.from(bytes).toString("base64");

/** A free port whose successor is free too, below the range of outgoing connections. */
export async function freePorts() {
  for (;;) {
    const port = 10_000 + 2 * Math.floor(Math.random() * 5000);
    const servers = [port, port + 1].map((it) => createServer().listen(it, "127.0.0.1"));
    const results = await Promise.allSettled(servers.map((it) => once(it, "listening")));
    await Promise.all(servers.map((it) => new Promise((closed) => it.close(closed))));
    if (results.every(({ status }) => status === "fulfilled")) return port;
  }
}

export class Member {
  /** @param {string} name @param {number} port @param {string[]} words */
  constructor(name, port, words) {
    this.name = name;
    this.url = `http://127.0.0.1:${port}`;
    this.words = words;
  }

  /** @returns {Promise<void>} */
  start() {
    const child = spawn(process.env.ENGRAM_BIN ?? "engram", this.words);
    this.child = child;
    this.exited = once(child, "exit");
    return new Promise((resolve, reject) => {
      let output = "";
      for (const stream of [child.stdout, child.stderr]) {
        stream.on("data", (data) => {
          output = output.slice(-4000) + data;
          if (/ready to serve client requests|  engram ctl/.test(output)) resolve();
        });
      }
      child.on("exit", () => reject(new Error(output)));
      setTimeout(() => reject(new Error(`not ready: ${output}`)), 180_000).unref();
    });
  }

  async kill() {
    this.child?.kill("SIGKILL");
    await this.exited;
  }

  /** @type {(rpc: string, body?: object) => Promise<any>} */
  async call(rpc, body = {}) {
    const post = { method: "POST", body: JSON.stringify(body) };
    const response = await fetch(`${this.url}/v3/${rpc}`, post);
    assert(response.ok, await response.clone().text());
    return response.json();
  }

  /** @type {(key: string | Buffer, value: string | Buffer) => Promise<any>} */
  put(key, value) {
    return this.call("kv/put", { key: base64(key), value: base64(value) });
  }

  /** @param {string[]} keys */
  async fill(keys) {
    for (let at = 0; at < keys.length; at += 128) {
      const puts = keys.slice(at, at + 128).map((key) => ({ request_put: { key: base64(key) } }));
      await this.call("kv/txn", { success: puts });
    }
  }
}

export class Cluster {
  folder = mkdtempSync(`${tmpdir()}/engram-console-`);
  /** @type {Member[]} */
  members = [];
  kubePort = 0;

  async store(count = 1) {
    const ports = await Promise.all(Array.from({ length: count }, freePorts));
    const peers = ports.map((port, at) => `m${at + 1}=http://127.0.0.1:${port + 1}`);
    this.members = ports.map((port, at) => {
      const [name, peer] = peers[at].split("=");
      return new Member(name, port, [
        "server",
        `--name=${name}`,
        `--data-dir=${this.folder}/${name}`,
        `--listen-client-urls=http://127.0.0.1:${port}`,
        `--advertise-client-urls=http://127.0.0.1:${port}`,
        `--listen-peer-urls=${peer}`,
        `--initial-advertise-peer-urls=${peer}`,
        `--initial-cluster=${peers}`,
        // A busy browser must not cause an election.
        "--election-timeout=5000",
        "--bcrypt-cost=4",
      ]);
    });
    await Promise.all(this.members.map((member) => member.start()));
    return this.members[0];
  }

  /** @param {string[]} flags */
  async dev(...flags) {
    const port = await freePorts();
    this.kubePort = await freePorts();
    const ports = [`--client-port=${port}`, `--kube-port=${this.kubePort}`];
    this.members = [new Member("n1", port, ["dev", `--data-dir=${this.folder}`, ...ports, ...flags])];
    await this.members[0].start();
    return this.members[0];
  }

  /** Creates a Kubernetes object. @type {(path: string, object: object) => Promise<void>} */
  async create(path, object) {
    const { clusters, users } = JSON.parse(readFileSync(`${this.folder}/kubeconfig`, "utf8"));
    const ca = atob(clusters[0].cluster["certificate-authority-data"]);
    const [cert, key] = ["certificate", "key"].map((it) => atob(users[0].user[`client-${it}-data`]));
    const headers = { "content-type": "application/json" };
    const url = `https://127.0.0.1:${this.kubePort}${path}`;
    const post = request(url, { method: "POST", headers, ca, cert, key });
    const [response] = await once(post.end(JSON.stringify(object)), "response");
    assert.equal(response.statusCode, 201, await text(response));
  }

  async stop() {
    await Promise.all(this.members.map((member) => member.kill()));
    rmSync(this.folder, { recursive: true });
  }
}
