// A real OpenID Connect provider on loopback, with HTTPS. It knows the groups of a few people, and asks for no password.
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:https";
import Provider from "oidc-provider";

export const CLIENT_SECRET = "a secret: with+odd/characters%";
const GROUPS = { ada: ["data", "staff"], bo: ["staff"], cy: ["guests"], di: ["data"], root: ["platform"] };

/** The provider's own pages load a font from the internet, so each of them is replaced. */
function show(context, html) {
  context.type = "html";
  context.body = `<!doctype html>${html}`;
}

function configuration(redirectUris) {
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  const grantTypes = ["authorization_code", "urn:ietf:params:oauth:grant-type:device_code"];
  const claimsOf = (sub) => ({ sub, email: `${sub}@example.com`, email_verified: true, groups: GROUPS[sub] });
  const deviceFlow = {
    enabled: true,
    userCodeInputSource: (context, form) => show(context, form),
    userCodeConfirmSource: (context, form) =>
      show(context, `${form}<button form="op.deviceConfirmForm">Confirm</button>`),
    successSource: (context) => show(context, "Done"),
  };

  return {
    clients: [
      { client_id: "relais", client_secret: CLIENT_SECRET, redirect_uris: redirectUris, grant_types: grantTypes },
    ],
    jwks: { keys: [{ ...key, kid: randomUUID() }] },
    cookies: { keys: ["for tests"] },
    pkce: { required: () => true },
    claims: { email: ["email", "email_verified"], profile: ["groups"] },
    features: { devInteractions: { enabled: false }, deviceFlow },
    findAccount: (_context, sub) => ({ accountId: sub, claims: () => claimsOf(sub) }),
    renderError: (context, error) => show(context, JSON.stringify(error)),
  };
}

async function askForName(provider, request, response) {
  const accountId = new URL(request.url, provider.issuer).searchParams.get("name");
  if (accountId === null) {
    response.setHeader("Content-Type", "text/html");
    response.end('<!doctype html><form><input name="name"><button>Enter</button></form>');
    return;
  }

  const grant = new provider.Grant({ accountId, clientId: "relais" });
  grant.addOIDCScope("openid email profile");
  await provider.interactionFinished(request, response, {
    login: { accountId },
    consent: { grantId: await grant.save() },
  });
}

export async function startProvider(tls, redirectUris) {
  const server = createServer(tls).listen(0, "127.0.0.1");
  await once(server, "listening");
  const issuer = `https://127.0.0.1:${server.address().port}`;

  let provider = new Provider(issuer, configuration(redirectUris));
  server.on("request", (request, response) => {
    if (request.url.startsWith("/interaction/")) return askForName(provider, request, response);
    return provider.callback()(request, response);
  });

  return {
    issuer,
    replaceKey: () => (provider = new Provider(issuer, configuration(redirectUris))),
    stop: () => server.close().closeAllConnections(),
  };
}
