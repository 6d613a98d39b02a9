# Build from the root of the repository:
#
#   docker build -f deploy/Dockerfile -t holdfast .
#
# The image has the daemon and the CLI. The daemon refuses to start until you choose a store, authentication and
# encryption. See deploy/README.md.
FROM --platform=$BUILDPLATFORM golang:1.27 AS build
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    mkdir -p /out/data && go run ./scripts/notices /out/THIRD_PARTY_NOTICES

# Go cross-compiles, so another architecture needs no emulator. The flags are those of .goreleaser.yaml.
ARG TARGETARCH
ARG VERSION
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    CGO_ENABLED=0 GOARCH=$TARGETARCH go build -trimpath -tags=grpcnotrace -o /out/ \
      -ldflags="-s -w -X github.com/holdfast-go/holdfast/cmd/internal/version.release=$VERSION" \
      ./cmd/holdfast ./cmd/holdfastd

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /usr/share/doc/ca-certificates/copyright /usr/share/doc/ca-certificates/
COPY --from=build /src/LICENSE /out/THIRD_PARTY_NOTICES /usr/share/doc/holdfast/
COPY --from=build /out/holdfast /out/holdfastd /usr/local/bin/
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
ENV STATE_DIRECTORY=/data HOLDFASTD_LISTEN=:4653
VOLUME /data
EXPOSE 4653
ENTRYPOINT ["/usr/local/bin/holdfastd"]
