# Enables AMQPS on port 5671 and HTTPS on port 15671. It needs the Secret warren-tls, of type kubernetes.io/tls, as
# cert-manager creates. A renewed certificate is used within a minute, without a restart.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../base]
patches:
  - target: { kind: StatefulSet, name: warren }
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: WARREN_AMQPS_LISTEN, value: "[::]:5671" }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: WARREN_HTTPS_LISTEN, value: "[::]:15671" }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: WARREN_TLS_CERT, value: /run/secrets/warren-tls/tls.crt }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: WARREN_TLS_KEY, value: /run/secrets/warren-tls/tls.key }
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: { name: amqps, containerPort: 5671 }
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: { name: https, containerPort: 15671 }
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: { name: tls, mountPath: /run/secrets/warren-tls, readOnly: true }
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: tls, secret: { secretName: warren-tls, defaultMode: 0440 } }
  - target: { kind: Service, name: warren$ }
    patch: |-
      - op: add
        path: /spec/ports/-
        value: { name: amqps, port: 5671, targetPort: amqps }
      - op: add
        path: /spec/ports/-
        value: { name: https, port: 15671, targetPort: https, appProtocol: https }
  - target: { kind: NetworkPolicy, name: warren }
    patch: |-
      - op: add
        path: /spec/ingress/0/ports/-
        value: { port: amqps }
      - op: add
        path: /spec/ingress/0/ports/-
        value: { port: https }
