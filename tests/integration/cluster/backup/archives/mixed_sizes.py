"""Creates 2,000 files in the directory `source`. Every 23rd file is large."""

for number in range(2000):
    size = 140_000 if number % 23 == 0 else number
    with open(f"source/{number}", "w") as file:
        file.write("x" * size)
