// The driver in a browser.
import { driveOver } from "./driver.mjs";

driveOver(new WebSocket(`ws://${location.host}`));
