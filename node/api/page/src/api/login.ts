// Signs in through the cluster's OpenID Connect provider. The secret of a login stays in this tab while the person is at the
// provider. So a link with somebody else's code signs nobody in, and the view to return to is in no address.

import { errorText, requestJson, ROOT, setLogin, setToken } from "./client";
import type { Login, StartedLogin } from "./types";

const PENDING_KEY = "relais.login";

interface Pending {
  verifier: string;
  returnTo: string;
}

/** Leaves the page for the provider. */
export async function beginLogin(): Promise<void> {
  const started = await requestJson<StartedLogin>("v1/login:start", {
    method: "POST",
    body: { redirect_uri: ROOT.href },
  });
  const pending: Pending = { verifier: started.verifier, returnTo: location.href };
  sessionStorage.setItem(PENDING_KEY, JSON.stringify(pending));
  location.assign(started.url);
}

/** Finishes a login if the provider has sent the browser here. Returns why it has failed, or else `null`. */
export async function finishLogin(replaceAddress: (href: string) => void): Promise<string | null> {
  const { code, state, iss, error, error_description } = Object.fromEntries(new URLSearchParams(location.search));
  const isAnswer = location.pathname === ROOT.pathname && (code !== undefined || error !== undefined);
  if (!isAnswer) return null;

  const pending = JSON.parse(sessionStorage.getItem(PENDING_KEY) ?? "null") as Pending | null;
  sessionStorage.removeItem(PENDING_KEY);
  replaceAddress(pending?.returnTo ?? ROOT.href);
  if (pending === null) return "This sign-in didn't start in this tab. Sign in again.";
  if (error !== undefined) return `Your identity provider rejected the sign-in: ${error_description ?? error}`;

  try {
    const body = { redirect_uri: ROOT.href, verifier: pending.verifier, code, state: state ?? "", iss };
    const login = await requestJson<Login>("v1/login", { method: "POST", body });
    setLogin(login.token ?? "");
    return null;
  } catch (thrown) {
    return errorText(thrown);
  }
}

export async function logOut(): Promise<void> {
  await requestJson("v1/login", { method: "DELETE" });
  setToken(null);
  // The next person at this browser must not see the data that the page holds.
  location.assign(ROOT.href);
}
