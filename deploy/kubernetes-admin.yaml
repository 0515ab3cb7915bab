# A place for an admin's commands, where the names of the nodes resolve. README.md says how to use it.
apiVersion: v1
kind: Pod
metadata:
  name: twostep-admin
spec:
  automountServiceAccountToken: false
  enableServiceLinks: false
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    seccompProfile: {type: RuntimeDefault}
  volumes:
    - name: keys
      emptyDir: {medium: Memory}
  containers:
    - name: admin
      image: twostep:latest
      # A forgotten pod ends, and its copy of the keys goes with it.
      command: [sleep, 2h]
      env:
        - {name: TWOSTEP_CLUSTER, value: /keys/admin}
      volumeMounts:
        - {name: keys, mountPath: /keys}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      resources:
        requests: {cpu: 100m, memory: 256Mi}
        limits: {memory: 256Mi}
