// Runs an OpenID provider on the loopback interface, and logs a user in as a browser and a kubectl plugin would.
//
//   node provider.mjs PORT
//
// It serves with provider.crt and provider.key, writes the tokens of each client to CLIENT.json, and then logs "logged in".

import { createHash, generateKeyPairSync, randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const port = Number(process.argv[2]);
const issuer = `https://127.0.0.1:${port}`;
const redirect_uri = `${issuer}/callback`;
const clients = ["kubernetes", "other"];

const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048, privateKeyEncoding: { format: "jwk" } });

const provider = new Provider(issuer, {
  clients: clients.map((client_id) => ({ client_id, redirect_uris: [redirect_uri], token_endpoint_auth_method: "none" })),
  jwks: { keys: [privateKey] },
  claims: { email: ["email", "email_verified"], groups: ["groups"] },
  // Kubernetes reads the claims from the ID token, and never calls the UserInfo endpoint.
  conformIdTokenClaims: false,
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: ["shop"] }),
  }),
});

// Follows the redirects and submits the forms for login and consent. Returns the authorization code.
async function browse(url) {
  const cookies = new Map();
  let body;
  for (let step = 0; step < 20; step++) {
    if (url.startsWith(redirect_uri)) return new URL(url).searchParams.get("code");
    const headers = { cookie: [...cookies.values()].join("; ") };
    const response = await fetch(url, { method: body ? "POST" : "GET", body, headers, redirect: "manual" });
    for (const cookie of response.headers.getSetCookie()) cookies.set(cookie.split("=")[0], cookie.split(";")[0]);
    const prompt = (await response.text()).match(/name="prompt" value="(\w+)"/)?.[1];
    body = prompt && new URLSearchParams({ prompt, login: "joe", password: "any" });
    url = new URL(response.headers.get("location") ?? url, url).href;
  }
  throw new Error(`the login does not get past ${url}`);
}

// Runs the authorization code flow with PKCE, and returns the token response.
async function logIn(client_id) {
  const code_verifier = randomBytes(32).toString("base64url");
  const query = new URLSearchParams({
    client_id,
    redirect_uri,
    response_type: "code",
    scope: "openid email groups",
    code_challenge: createHash("sha256").update(code_verifier).digest("base64url"),
    code_challenge_method: "S256",
  });
  const code = await browse(`${issuer}/auth?${query}`);
  const body = new URLSearchParams({ grant_type: "authorization_code", client_id, redirect_uri, code, code_verifier });
  return (await fetch(`${issuer}/token`, { method: "POST", body })).text();
}

const tls = { cert: readFileSync("provider.crt"), key: readFileSync("provider.key") };
await once(createServer(tls, provider.callback()).listen(port, "127.0.0.1"), "listening");
for (const client of clients) writeFileSync(`${client}.json`, await logIn(client));
console.error("logged in");
