// The entry point: it starts the live data, and draws the frame around the view that the address names.

import { render } from "preact";
import { startRedirects } from "./live/redirect";
import { startData } from "./live/data";
import { connect } from "./live/connection";
import { startLoad } from "./live/load";
import { startKeys } from "./keys";
import { startPlainText } from "./plain";
import { startRouter } from "./router";
import { startTheme } from "./theme";
import { Shell } from "./shell";
import "./style.css";

startPlainText();
startTheme();
startRouter();
startKeys();
startLoad();
startData();
connect();
startRedirects();
const root = document.getElementById("page");
if (root !== null) render(<Shell />, root);
