import "uplot/dist/uPlot.min.css";
import "../shared/tokens.css";
import "./styles/shell.css";
import "./styles/components.css";
import "./styles/controls.css";
import "./styles/states.css";
import "./styles/pages.css";
import "./styles/timelines.css";
import "./styles/work.css";

import { render } from "preact";
import { spellControlsWhenRendering } from "../shared/text";
import { restoreTheme } from "../shared/theme";
import { App } from "./app";

restoreTheme();
spellControlsWhenRendering();
render(<App />, document.getElementById("app") ?? document.body);
