# An image that is built from source, for the architecture of the builder:
#   docker build --tag holdfast .
# With `--build-arg LTO=0`, the build takes less than half the time, and the server needs more CPU.
FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /source
COPY ci/build/prepare ci/build/
RUN ci/build/prepare
COPY . .
ARG LTO=1
RUN binary=$(ci/serve --build-only) && install --strip "$binary" /usr/bin/holdfast && rm -rf target

FROM docker.io/library/debian:13-slim
# Certificates are for S3 over HTTPS.
RUN apt-get update && \
    apt-get install --yes --no-install-recommends ca-certificates libstdc++6 && \
    rm -rf /var/lib/apt/lists/* && \
    install --directory --mode=700 --owner=10001 --group=10001 /var/lib/holdfast && \
    install --directory --owner=10001 --group=10001 /etc/holdfast
COPY --from=build /usr/bin/holdfast /usr/bin/
COPY LICENSE packaging/holdfast.toml /usr/share/doc/holdfast/
COPY docs /usr/share/doc/holdfast/docs

# The rest is the same as in packaging/Containerfile, which a test checks.
USER 10001:10001
# IPv6 and IPv4, or only the latter on a host without IPv6. So a node starts only with HOLDFAST_ACCESS_RULES or other
# access rules, or with HOLDFAST_ACCESS_REQUIRED=false.
ENV HOLDFAST_SERVER_LISTEN=[::]:4437 \
    HOLDFAST_SERVER_DATA_DIR=/var/lib/holdfast
VOLUME /var/lib/holdfast
EXPOSE 4437
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m CMD ["holdfast", "health"]
# `serve` without --config reads /etc/holdfast/holdfast.toml, if that exists.
ENTRYPOINT ["/bin/sh", "-c", "file=/etc/holdfast/holdfast.toml; \
    case \"$* \" in \
      *' --config'*) ;; \
      'serve '*) [ ! -e $file ] || set -- \"$@\" --config $file ;; \
    esac; \
    exec holdfast \"$@\"", "holdfast"]
CMD ["serve"]
