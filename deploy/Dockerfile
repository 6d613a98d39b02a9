# Build from the root of the repository:
#
#   docker build -f deploy/Dockerfile -t holdfastd .
#
# The daemon requires a choice of store, authentication and encryption. To try it on a port that is published only to
# the local host:
#
#   docker run -p 127.0.0.1:4653:4653 -v holdfast:/data holdfastd --data /data --allow-anonymous --allow-plaintext
FROM golang:1.26 AS build
WORKDIR /src
COPY . .
RUN CGO_ENABLED=0 go build -trimpath -ldflags='-s -w' -o /holdfastd ./cmd/holdfastd && mkdir /data

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /holdfastd /holdfastd
COPY --from=build --chown=65532:65532 /data /data
USER 65532:65532
ENV STATE_DIRECTORY=/data HOLDFASTD_LISTEN=:4653
VOLUME /data
EXPOSE 4653
ENTRYPOINT ["/holdfastd"]
