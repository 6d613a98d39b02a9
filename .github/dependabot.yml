version: 2
updates:
  # The modules share dependencies, so they are updated together. Run "make tidy" on the pull request's branch.
  - package-ecosystem: gomod
    directories: ["/", "/*", "/store/*"]
    schedule:
      interval: weekly
    ignore:
      - dependency-name: github.com/holdfast-go/holdfast* # set by scripts/release
    groups:
      go:
        patterns: ["*"]
    commit-message:
      prefix: all

  - package-ecosystem: github-actions
    directories: ["/", "/.github/actions/*"]
    schedule:
      interval: monthly
    commit-message:
      prefix: ci

  - package-ecosystem: docker
    directory: /deploy
    schedule:
      interval: monthly
    commit-message:
      prefix: deploy

  - package-ecosystem: maven
    directories: [/clients/java, /clients/spring-boot-starter, /examples/spring-shop]
    schedule:
      interval: monthly
    ignore:
      - dependency-name: io.github.holdfast-go:* # set by scripts/release
    commit-message:
      prefix: clients/java

  - package-ecosystem: pip
    directory: /clients/python
    schedule:
      interval: monthly
    commit-message:
      prefix: clients/python

  - package-ecosystem: npm
    directory: /clients/node
    schedule:
      interval: monthly
    commit-message:
      prefix: clients/node
