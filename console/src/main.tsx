import { render } from "preact";
import { App } from "./app";
import { watchBroker } from "./link";
import { identify } from "./session";
import "./styles/tokens.css";
import "./styles/base.css";
import "./styles/shell.css";
import "./styles/controls.css";
import "./styles/grid.css";
import "./styles/overview.css";
import "./styles/cluster.css";
import "./styles/topic.css";
import "./styles/queue.css";
import "./styles/registry.css";
import "./styles/login.css";

void identify().then(watchBroker);
render(<App />, document.getElementById("app")!);
