// The entry point: it starts the live data, and draws the frame around the view that the address names.

import { render } from "preact";
import { tokenPrompt } from "./api/client";
import { finishLogin } from "./api/login";
import { startRedirects } from "./live/redirect";
import { startData } from "./live/data";
import { connect } from "./live/connection";
import { startLoad } from "./live/load";
import { startKeys } from "./keys";
import { startPlainText } from "./plain";
import { readMe, startRights } from "./rights";
import { replaceAddress, startRouter } from "./router";
import { startTheme } from "./theme";
import { Shell } from "./shell";
import "./code.css";
import "./style.css";

async function start(): Promise<void> {
  startPlainText();
  startTheme();
  startRouter();
  startRights();

  // The first view must have its token, and must not offer what it takes back a moment later.
  tokenPrompt.value = await finishLogin(replaceAddress);
  await readMe();

  startKeys();
  startLoad();
  startData();
  connect();
  startRedirects();
  const root = document.getElementById("page");
  if (root !== null) render(<Shell />, root);
}

void start();
