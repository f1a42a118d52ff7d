- { op: replace, path: /kind, value: Role }
- { op: add, path: /metadata/namespace, value: understudy-system }
# Nodes are cluster-scoped, so a Role cannot grant access to them.
- { op: test, path: /rules/0/resources/0, value: nodes }
- { op: remove, path: /rules/0 }
