"""Makes 100 small writes, so that the mount begins to queue, and then one large write."""

with open("away/large", "wb", buffering=0) as file:
    for size in [1] * 100 + [1_000_000]:
        file.write(bytes(size))
