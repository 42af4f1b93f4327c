# The binaries of the tarball and the .deb, as an image:
#   scripts/dist && docker build -f packaging/Dockerfile -t ringfort .
ARG BASE=debian:13-slim
FROM ${BASE}

# Debian's images trust no certificate authority, and `ringfort import rediss://...` needs them.
RUN if command -v apt-get; then \
      apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*; \
    fi

COPY target/dist/ringfort/bin/ /usr/local/bin/
COPY target/dist/ringfort/share/doc/ringfort/LICENSE target/dist/ringfort/share/doc/ringfort/THIRD-PARTY-NOTICES /usr/local/share/doc/ringfort/
# If ringfort does not start here, the base has an older glibc than the binary needs: pass --build-arg BASE=IMAGE.
RUN ringfort --version && install -d -o 10001 -g 10001 /var/lib/ringfort

USER 10001:10001
WORKDIR /var/lib/ringfort
ENTRYPOINT ["ringfort"]
CMD ["--help"]
