// Who uses the page: the button with their name, and the dialog in which they sign in, sign out, or enter an API token.

import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { dismissToken, errorText, requestJson, setToken, token, tokenPrompt } from "../api/client";
import { beginLogin, logOut } from "../api/login";
import type { LoginOffer, Me } from "../api/types";
import { moment } from "../format";
import { connect, link } from "../live/connection";
import { refresh } from "../live/data";
import { describeGrants, me } from "../rights";
import { Dialog } from "./dialogs";
import { Prose } from "./widgets";

export function AccountButton() {
  const open = () => (tokenPrompt.value = "The token is stored only for this tab.");
  const unnamed = link.value === "denied" ? "Sign in" : "Token";
  return (
    <button type="button" class="quiet" id="account" onClick={open}>
      {me.value?.name ?? unnamed}
    </button>
  );
}

export function AccountDialog() {
  const asked = tokenPrompt.value;
  if (asked === null) return null;
  return me.value?.is_person ? <SignedIn person={me.value} said={asked} /> : <SignIn said={asked} />;
}

function showFailure(error: unknown): void {
  tokenPrompt.value = errorText(error);
}

function SignedIn({ person, said }: { person: Me; said: string }) {
  // Unlike a dismissed dialog, this one opens again when the login ends.
  const close = () => (tokenPrompt.value = null);
  return (
    <Dialog title={person.name ?? ""} onClose={close}>
      <p>Roles: {describeGrants(person.grants)}</p>
      <p>Groups: {person.groups.join(", ") || "none"}</p>
      <p role="status">
        Your session expires at {moment(person.expires_at)}. <Prose text={said} />
      </p>
      <div class="buttons">
        <button type="button" onClick={close}>
          Close
        </button>
        <button type="button" class="primary" onClick={() => logOut().catch(showFailure)}>
          Sign out
        </button>
      </div>
    </Dialog>
  );
}

function SignIn({ said }: { said: string }) {
  const text = useSignal("");
  const hasSignOn = useSignal(false);
  useEffect(() => {
    // Without an answer, the dialog still takes a token.
    requestJson<LoginOffer>("v1/login").then(
      (offer) => (hasSignOn.value = offer.sign_on),
      () => {},
    );
  }, []);

  const use = (value: string) => {
    setToken(value);
    text.value = "";
    connect();
    void refresh();
  };
  const submit = (event: Event) => {
    event.preventDefault();
    const typed = text.value.trim();
    // The browser couldn't send such a header, which would look like a node that is down.
    if (/[^ -~]/.test(typed))
      tokenPrompt.value = "This token contains an invalid character, such as a curly quote. Copy it again.";
    else if (typed !== "") use(typed);
  };
  const forget = () => {
    setToken(null);
    // Only a reload reliably removes all the data that the token could see.
    location.reload();
  };

  return (
    <Dialog title={hasSignOn.value ? "Sign in" : "API token"} onClose={dismissToken}>
      <p role="status">
        <Prose text={said} />
      </p>
      {me.value?.name && (
        <p id="identity">
          You're using the token <b>{me.value.name}</b>: {describeGrants(me.value.grants)}.
        </p>
      )}
      {hasSignOn.value && (
        <p class="sign-in">
          <button type="button" class="primary" onClick={() => beginLogin().catch(showFailure)}>
            Sign in with your account
          </button>
        </p>
      )}
      <form onSubmit={submit}>
        <label>
          {hasSignOn.value ? "Or use an API token" : "Token"}
          <input
            type="password"
            autoComplete="off"
            value={text.value}
            onInput={(event) => (text.value = event.currentTarget.value)}
            required
          />
        </label>
        {!hasSignOn.value && (
          <p class="note">
            To create a token, run <code>relais token create --role admin</code> on any node. For less access, use the{" "}
            <code>read</code> or <code>submit</code> role.
          </p>
        )}
        <div class="buttons">
          {token.value !== null && (
            <button type="button" onClick={forget}>
              Forget token
            </button>
          )}
          <button type="button" onClick={dismissToken}>
            Close
          </button>
          <button class={hasSignOn.value ? undefined : "primary"}>Use this token</button>
        </div>
      </form>
    </Dialog>
  );
}
