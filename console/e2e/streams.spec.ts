import { api, expect, rows, test, visit } from "./fixtures";
import { realPod } from "./objects";

/** More than the six HTTP connections of a browser. */
const WINDOWS = 7;

test("watches work in many windows", async ({ page, context, namespace }) => {
  for (let count = 1; count <= WINDOWS; count++) {
    const window = count === 1 ? page : await context.newPage();
    await visit(window, `/resources/secrets?namespace=${namespace}`);
    await expect(window.getByText("No Secrets in"), `window ${count}`).toBeVisible();
  }
  await api("POST", `/api/v1/namespaces/${namespace}/secrets`, { metadata: { name: "later" } });
  for (const window of context.pages()) await expect(rows(window, "Secrets")).toHaveText([/later/]);
});

test("logs follow in many windows, and report errors and their end", async ({ page, context, namespace }) => {
  test.skip(!process.env.CONSOLE_REAL_NODE, "needs a node that runs containers");
  const pods = `/api/v1/namespaces/${namespace}/pods`;
  const url = `/resources/pods/${namespace}/app/logs`;
  const spec = realPod("trap 'echo stopped; exit' TERM; echo started; sleep 3600 & wait");
  await api("POST", pods, { metadata: { name: "app" }, spec: { ...spec, restartPolicy: "Never" } });
  for (let count = 1; count <= WINDOWS; count++) {
    const window = count === 1 ? page : await context.newPage();
    await visit(window, url);
    await expect(window.getByRole("log"), `window ${count}`).toHaveText("started");
  }
  await api("PATCH", `${pods}/app`, { spec: { activeDeadlineSeconds: 1 } });
  for (const window of context.pages()) await expect(window.getByRole("log")).toContainText("stopped");
  await expect(page.getByText("Ended", { exact: true })).toBeVisible();
  await visit(page, `${url}?previous=1`);
  await expect(page.getByRole("alert")).toContainText("previous terminated container");
});

test("a stream needs the token", async ({ page }) => {
  await visit(page, "/");
  await expect(page).toHaveURL(/overview$/);
  const firstMessage = (path: string, token?: string) =>
    page.evaluate(
      ({ path, token = localStorage.getItem("trireme.token") ?? "" }) =>
        new Promise((resolve) => {
          const socket = new WebSocket(`ws://${location.host}${path}`, ["trireme.stream", `trireme.token.${token}`]);
          socket.onmessage = ({ data }) => resolve(data);
          socket.onerror = () => resolve("rejected");
        }),
      { path, token },
    );
  for (const path of ["/console/stream?path=/version", "/console/watch?watches=[]"]) {
    expect(await firstMessage(path)).toBe("200");
    expect(await firstMessage(path, "stale")).toBe("rejected");
  }
});

test("one socket carries more messages than the server sends unacknowledged", async ({ page, namespace }) => {
  let most = 0;
  page.on("websocket", (socket) => {
    let received = 0;
    socket.on("framereceived", () => (most = Math.max(most, ++received)));
  });
  await visit(page, `/resources/serviceaccounts?namespace=${namespace}`);
  await expect(rows(page, "ServiceAccounts")).toHaveCount(1);
  for (let change = 0; change < 1000 && most < 300; change++) {
    const metadata = { labels: { change: String(change) } };
    await api("PATCH", `/api/v1/namespaces/${namespace}/serviceaccounts/default`, { metadata });
  }
  await expect.poll(() => most).toBeGreaterThanOrEqual(300);
});
