import { render } from "preact";
import { spellControlsWhenRendering } from "../shared/text";
import { restoreTheme } from "../shared/theme";
import "../shared/tokens.css";
import "./styles/page.css";
import "./styles/stage.css";
import "./styles/node-table.css";
import "./styles/services.css";
import "./styles/panels.css";
import { App } from "./views/App";

restoreTheme();
spellControlsWhenRendering();
const root = document.getElementById("app");
if (root) {
  render(<App />, root);
}
