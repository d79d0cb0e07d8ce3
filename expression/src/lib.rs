//! CEL as Kubernetes uses it: type checker, cost, evaluator and libraries.
