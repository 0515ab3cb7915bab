# Four nodes, each on a machine and a volume of its own. README.md says how they get their folders.
apiVersion: v1
kind: Service
metadata:
  name: twostep
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
  # Nodes must find each other before any of them can be ready.
  publishNotReadyAddresses: true
  selector: {app: twostep}
  ports:
    - {name: links, port: 27100}
    - {name: ops, port: 27200}
---
# The operations port asks for no password, and a flood of connections could fail the probes.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: twostep
spec:
  podSelector:
    matchLabels: {app: twostep}
  ingress:
    - ports: [{port: links}, {port: 27100, protocol: UDP}]
    - ports: [{port: ops}]
      from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: twostep
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: twostep}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: twostep
spec:
  serviceName: twostep
  replicas: 4
  podManagementPolicy: Parallel
  # A rolling update of parallel pods would go on while another pod is down. README.md evicts them in turn.
  updateStrategy: {type: OnDelete}
  minReadySeconds: 5
  selector:
    matchLabels: {app: twostep}
  template:
    metadata:
      labels: {app: twostep}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The wait in `preStop`, and time to hand the lead over.
      terminationGracePeriodSeconds: 150
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: twostep}
      securityContext:
        runAsNonRoot: true
        fsGroup: 27100
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        # An empty volume waits for a person. A folder from a Secret would let a node that lost its
        # volume believe that it has never voted. `chmod` takes back what `fsGroup` may have opened.
        - name: folder
          image: &image twostep:latest
          command: [sh, -c, "trap 'exit 1' TERM; cd /var/lib/twostep; until [ -d node ]; do sleep 1; done; chmod -R go= node"]
          volumeMounts: &mounts
            - {name: data, mountPath: /var/lib/twostep}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # The image sets `lanes = "auto"`. Without a limit, that counts all cores of the host.
          # The node's budget takes 1 GiB of this memory. The rest must hold the state.
          resources: &resources
            requests: {cpu: "1", memory: 2Gi}
            limits: {cpu: "4", memory: 2Gi}
      containers:
        - name: node
          image: *image
          volumeMounts: *mounts
          securityContext: *restricted
          ports:
            - {name: links, containerPort: 27100}
            - {name: ops, containerPort: 27200}
          resources: *resources
          lifecycle:
            # A drain asks only the disruption budget, and a ready pod may still lack links or copies.
            preStop:
              exec: {command: [twostep, safe-to-stop, --dir, /var/lib/twostep/node, --wait, 2m]}
          startupProbe:
            httpGet: {path: /healthz, port: ops}
            timeoutSeconds: 3
            periodSeconds: 3
            failureThreshold: 1200
          livenessProbe:
            httpGet: {path: /healthz, port: ops}
            timeoutSeconds: 3
            failureThreshold: 30
          readinessProbe:
            httpGet: {path: /readyz, port: ops}
            # For so long, gateways may still find the old address of the pod. The next eviction must wait for that.
            initialDelaySeconds: 30
            timeoutSeconds: 3
            periodSeconds: 3
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # README.md sets a retention that fits this size.
          requests: {storage: 20Gi}
