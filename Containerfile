# docker build --file Containerfile --tag althing:0.9.0 .
# This compiles in a container. `cargo xtask package` writes an image without one, and reads the last stage's settings from here.
# Both stages are Debian 12, so the binary finds the glibc that it was linked against.
FROM docker.io/library/rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package althing \
    && install -D --strip target/release/althing /out/althing \
    && install -d /out/data
RUN cargo run --locked --package xtask -- notices /out/licenses

# glibc, libgcc and CA certificates; no shell.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=build /out/althing /usr/local/bin/althing
COPY --from=build --chown=65532:65532 /out/data /var/lib/althing
COPY LICENSE /usr/share/doc/althing/copyright
COPY --from=build /out/licenses /usr/share/doc/althing/licenses
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 65532:65532
WORKDIR /var/lib/althing
VOLUME /var/lib/althing
EXPOSE 2379 2380
ENTRYPOINT ["/usr/local/bin/althing"]
# Like the binary, it listens on localhost until a flag says otherwise.
CMD ["serve", "--data-dir=/var/lib/althing/data"]
