// The client of the web server and the worker. The page does not import it, and gets no token.
import { Holdfast } from "@holdfast/client";

const { HOLDFAST_URL = "http://127.0.0.1:4437", HOLDFAST_TOKEN } = process.env;
export const holdfast = new Holdfast({ urls: HOLDFAST_URL.split(","), token: HOLDFAST_TOKEN });
