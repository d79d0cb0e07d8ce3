import { api, expect, rows, test, visit } from "./fixtures";
import { workload } from "./objects";

test("autoscalers, Ingresses, disruption budgets and quotas have summaries", async ({ page, namespace }) => {
  const card = (name: string) => page.getByRole("region", { name, exact: true });
  const show = async (root: string, id: string, spec: object) => {
    const path = `${root}/namespaces/${namespace}/${id.replace(/\..*/, "")}`;
    await api("POST", path, { metadata: { name: "web" }, spec });
    await visit(page, `/resources/${id}/${namespace}/web`);
    return `${path}/web`;
  };
  await api("POST", `/apis/apps/v1/namespaces/${namespace}/deployments`, workload("web", 2));

  await show("/apis/autoscaling/v2", "horizontalpodautoscalers.autoscaling", {
    scaleTargetRef: { apiVersion: "apps/v1", kind: "Deployment", name: "web" },
    maxReplicas: 5,
    behavior: { scaleDown: { selectPolicy: "Disabled" } },
  });
  await expect(card("Metrics")).toContainText("cpuUnknown80% of requests");
  await expect(card("HorizontalPodAutoscaler")).toContainText("2 current");

  const backend = { service: { name: "shop-55x8n", port: { number: 80 } } };
  await show("/apis/networking.k8s.io/v1", "ingresses.networking.k8s.io", {
    rules: [{ host: "shop.example", http: { paths: [{ path: "/cart", pathType: "Prefix", backend }] } }, {}],
    tls: [{ hosts: ["shop.example"], secretName: "cert" }],
  });
  await expect(card("Rules").locator("tbody tr")).toHaveText([
    "shop.example/cartPrefixshop-55x8n:80",
    "*Default backend",
  ]);
  await expect(card("Rules").getByRole("link")).toHaveAttribute("href", `/resources/services/${namespace}/shop-55x8n`);
  await expect(card("TLS").getByRole("link")).toHaveAttribute("href", `/resources/secrets/${namespace}/cert`);

  const budget = await show("/apis/policy/v1", "poddisruptionbudgets.policy", { minAvailable: 1, selector: {} });
  await expect(card("PodDisruptionBudget")).toContainText("Allowed disruptions1");
  await expect(rows(page, "Pods")).toHaveCount(2);
  await api("PATCH", budget, { spec: { selector: null } });
  await expect(card("PodDisruptionBudget")).toContainText("covers no pods");
  await expect(card("Pods")).toBeHidden();

  await show("/api/v1", "resourcequotas", {
    hard: { pods: "4", "requests.storage": "1Gi", "count/deployments.apps": "1" },
  });
  await expect(page.getByRole("meter", { name: "pods" })).toHaveAttribute("aria-valuenow", "50");
  await expect(page.getByRole("meter", { name: "deployments" })).toHaveAttribute("aria-valuenow", "100");
  await expect(card("ResourceQuota")).toContainText("0 B / 1 GiB");
  await api("DELETE", `/api/v1/namespaces/${namespace}`);
});
