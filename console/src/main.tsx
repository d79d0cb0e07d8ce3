import { QueryClientProvider } from "@tanstack/react-query";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { BrowserRouter } from "react-router";
import { adoptToken } from "./api/browser";
import { queryClient } from "./api/queries";
import { App } from "./shell/App";
import "./styles/index.css";

adoptToken();

const root = document.getElementById("root");
if (!root) throw new Error("index.html has no root element");
createRoot(root).render(
  <StrictMode>
    <QueryClientProvider client={queryClient}>
      {/* Text fields keep their value in the URL, and lose keystrokes if it changes in a transition. */}
      <BrowserRouter useTransitions={false}>
        <App />
      </BrowserRouter>
    </QueryClientProvider>
  </StrictMode>,
);
