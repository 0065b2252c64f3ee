// The driver in workerd.
/* global WebSocketPair */
import { driveOver } from "./driver.mjs";

export default {
  fetch() {
    const [webSocket, own] = Object.values(new WebSocketPair());
    own.accept();
    driveOver(own);
    return new Response(null, { status: 101, webSocket });
  },
};
