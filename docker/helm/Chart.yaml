# SPDX-License-Identifier: Apache-2.0
apiVersion: v2
name: mcomp
description: A memory grid with two copies, journals and TLS
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.28.0-0"
