resources: [../web]
namePrefix: staging-
labels:
- {pairs: {app: staging-web}, includeSelectors: true}
replicas:
- {name: web, count: 1}
configMapGenerator:
- {name: web, behavior: merge, literals: [GREETING=preview]}
