# Build from the root of the repository:
#
#   docker build -f deploy/Dockerfile -t holdfastd .
#
# The daemon refuses to start until you choose a store, authentication and encryption. See deploy/README.md.
FROM --platform=$BUILDPLATFORM golang:1.26 AS build
ARG TARGETARCH
ARG VERSION
WORKDIR /src
COPY . .
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \
    CGO_ENABLED=0 GOARCH=$TARGETARCH go build -trimpath -o /out/holdfastd \
      -ldflags="-s -w -X github.com/holdfast-go/holdfast/cmd/internal/version.release=$VERSION" ./cmd/holdfastd && \
    mkdir /out/data

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/holdfastd /src/LICENSE /
COPY --from=build --chown=65532:65532 /out/data /data
USER 65532:65532
ENV STATE_DIRECTORY=/data HOLDFASTD_LISTEN=:4653
VOLUME /data
EXPOSE 4653
ENTRYPOINT ["/holdfastd"]
