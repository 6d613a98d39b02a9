name: Bug report
description: Report behavior that differs from the documentation.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Report vulnerabilities privately, on the Security tab. Remove passwords, access tokens, owners, handles and
        lease IDs from anything you paste.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: >-
        If a lock was lost or had two holders, include the TTL, the fencing tokens, and any failover, restart or clock
        change around that time.
    validations:
      required: true
  - type: textarea
    id: steps
    attributes:
      label: Steps to reproduce
      description: A short program or a list of commands.
  - type: input
    id: version
    attributes:
      label: Holdfast version and operating system
      description: The output of `holdfast --version` or `holdfastd --version`, or the library's version or commit.
    validations:
      required: true
  - type: input
    id: store
    attributes:
      label: Store
      description: Its version and topology, including any proxy.
      placeholder: PostgreSQL 18 with one replica, behind PgBouncer
    validations:
      required: true
  - type: textarea
    id: logs
    attributes:
      label: Logs
      description: Include the output of `holdfast doctor` if you can.
      render: text
