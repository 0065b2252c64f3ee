import type { ReactNode } from "react";

import { Sidebar } from "./sidebar.tsx";
import "./styles.css";

export const metadata = { title: "Bookshop assistant" };
export const viewport = { interactiveWidget: "resizes-content" };

export default function Layout({ children }: { children: ReactNode }) {
  return (
    <html lang="en">
      <body>
        <a className="skip" href="#question">Skip to the message box</a>
        <Sidebar />
        <main>{children}</main>
      </body>
    </html>
  );
}
