# The context is made by `cargo xtask dist`: a root with the binary and the libraries that it is linked with.
FROM scratch
COPY root/ /
COPY --chown=65532:65532 data/ /var/lib/perpetuo/
USER 65532:65532
VOLUME /var/lib/perpetuo
# Clients, nodes, operators.
EXPOSE 7233 7234 7236
# Ends by SIGTERM: the node drains first, so give it time (`stop_grace_period`, `terminationGracePeriodSeconds`).
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s CMD ["/usr/bin/perpetuo", "node", "list", "-o", "jsonl"]
ENTRYPOINT ["/usr/bin/perpetuo"]
CMD ["server", "start-dev", "--ip", "0.0.0.0"]
