"""The search latency and memory of a collection with 100,000 chunks of 384 dimensions.

Each chunk has about 800 bytes, and each question has 8 words. Words follow Zipf's law over a vocabulary of 50,000,
whose most frequent words are English stop words. A fake embedding server returns clustered vectors immediately.

For each store, the script takes these steps with one silo, one worker and one gateway:

1. It searches a tiny collection in a cluster of its own, which gives the fixed overhead and the baseline for memory.
2. It ingests the large collection with `knowledge add`.
3. It restarts the cluster, so that the first search is cold. PostgreSQL is not restarted.
4. It sends one search at a time to the gateway, and compares the vector results with an exact scan.

    Benchmarks/run vectors [--binary B] [--postgres URL] [--store S] [--data-dir D [--skip-load]]
"""

import hashlib
import math
import os
import pathlib
import random
import sys
import tempfile
import time

import numpy
from shared.knowledge import MODES, argument_parser, embedding_server, running_collection, selected_stores, storage
from shared.report import Goals, head, number, row, usage

PRODUCTS = ["chaos-orchestra"]
SETUP = "--tests"
REQUIREMENTS = "retrieval-requirements.txt"

DIMENSIONS = 384
CHUNK_BYTES = 800
CHUNKS_PER_FILE = 20
TINY_CHUNKS = 20
QUESTION_WORDS = 8
VOCABULARY_SIZE = 50_000
STOP_WORDS = """the of and to a in is that for it as was with be by on i this are or at from but have an they which you
    were there their we has will if can when who what so into its then these my do our had your""".split()
# The number of words from which the slowest questions are made. They follow the stop words in frequency.
FREQUENT_WORDS = 50
TOPICS, SUBTOPICS = 40, 1_000


class Corpus:
    """Deterministic chunks, questions and vectors."""

    def __init__(self):
        letters, words = random.Random(1), dict.fromkeys(STOP_WORDS)
        while len(words) < VOCABULARY_SIZE:
            words["".join(letters.choices("abcdefghijklmnopqrstuvwxyz", k=letters.randint(4, 10)))] = None
        self.words = numpy.array(list(words), dtype=object)
        self.shares = numpy.cumsum(1 / numpy.arange(1, VOCABULARY_SIZE + 1))
        generator = numpy.random.default_rng(1)
        topics = generator.standard_normal((TOPICS, DIMENSIONS), dtype=numpy.float32)
        self.centers = generator.standard_normal((SUBTOPICS, DIMENSIONS), dtype=numpy.float32)
        self.centers += topics[numpy.arange(SUBTOPICS) % TOPICS]

    def _text(self, generator, length):
        return " ".join(self.words[self.shares.searchsorted(generator.random(length) * self.shares[-1])])

    def chunks(self, count):
        generator = numpy.random.default_rng(2)
        return [self._text(generator, CHUNK_BYTES // 4)[:CHUNK_BYTES].rsplit(" ", 1)[0] for _ in range(count)]

    def questions(self, count, seed):
        generator = numpy.random.default_rng([3, seed])
        return [self._text(generator, QUESTION_WORDS) for _ in range(count)]

    def frequent_questions(self, count):
        generator, words = random.Random(4), list(self.words[len(STOP_WORDS) :][:FREQUENT_WORDS])
        return [" ".join(generator.sample(words, QUESTION_WORDS)) for _ in range(count)]

    def embed(self, texts):
        """Returns unit vectors that are the sum of a topic, a subtopic and noise in equal parts."""
        vectors = numpy.empty((len(texts), DIMENSIONS), dtype=numpy.float32)
        for index, text in enumerate(texts):
            # Only the last line counts, because the worker puts a title before each chunk.
            seed = int.from_bytes(hashlib.blake2b(text.rsplit("\n", 1)[-1].encode(), digest_size=8).digest())
            noise = numpy.random.default_rng(seed).standard_normal(DIMENSIONS, dtype=numpy.float32)
            vectors[index] = self.centers[seed % SUBTOPICS] + noise
        return vectors / numpy.linalg.norm(vectors, axis=1, keepdims=True)


def ingest(collection, chunks):
    """Adds chunks as the paragraphs of Markdown files, and returns the time of `knowledge add` in seconds."""
    with tempfile.TemporaryDirectory() as scratch:
        folder = pathlib.Path(scratch, "corpus")
        folder.mkdir()
        for index in range(0, len(chunks), CHUNKS_PER_FILE):
            title = "# " + " ".join(chunks[index].split()[:4])
            (folder / f"{index}.md").write_text("\n\n".join([title, *chunks[index : index + CHUNKS_PER_FILE]]) + "\n")
        start = time.perf_counter()
        collection.add(folder)
        return time.perf_counter() - start


def timed_searches(collection, questions, mode):
    """Returns the p50 and the p95 in milliseconds, and the passages for each question."""
    times, results = [], []
    for question in questions:
        start = time.perf_counter()
        results.append(collection.search(question, mode))
        times.append((time.perf_counter() - start) * 1000)
    times.sort()
    return [times[math.ceil(len(times) * share) - 1] for share in (0.5, 0.95)], results


def memory(collection):
    """Returns the resident memory of the worker and of the silo, in megabytes."""
    return [usage(collection.pids[node])[1] for node in ("agent-1", "silo-1")]


def load_average():
    return f"{os.getloadavg()[0]:.2f}"


def exact_matches(corpus, chunks, questions, results):
    """Returns the number of passages that are among the best five of a scan with 32-bit floats."""
    vectors, count = corpus.embed(chunks), 0
    for query, passages in zip(corpus.embed(questions), results, strict=True):
        best = {chunks[index] for index in numpy.argpartition(vectors @ query, -5)[-5:]}
        count += sum(passage["text"] in best for passage in passages)
    return count


def measure(store, corpus, embedding, options, goals):
    """Measures one store and prints its tables."""
    kept, chunks = options.data_dir and options.data_dir / store, corpus.chunks(options.chunks)
    # Each mode has its own questions, so that it does not profit from pages that another has cached.
    workloads = {mode: (corpus.questions(options.searches, seed), mode) for seed, mode in enumerate(MODES)}
    workloads["hybrid, only frequent words"] = (corpus.frequent_questions(options.searches), "hybrid")
    first_question = corpus.questions(1, len(MODES))[0]

    with (
        storage(store, options.postgres) as (folder, settings),
        running_collection(options.binary, folder, embedding | settings) as collection,
    ):
        ingest(collection, chunks[:TINY_CHUNKS])
        collection.search(first_question, "hybrid")
        overhead = {title: timed_searches(collection, *workload)[0] for title, workload in workloads.items()}
        baseline = memory(collection)

    print(f"\nVectors: {len(chunks):,} chunks of {DIMENSIONS} dimensions, {store} store ({os.cpu_count()} cores)\n")
    stages, results = {}, {}
    with storage(store, options.postgres, kept) as (folder, settings):
        if not options.skip_load:
            with running_collection(options.binary, folder, embedding | settings) as collection:
                seconds = ingest(collection, chunks)
                stages["after ingestion"] = memory(collection)
                print(f"Ingestion: {number(seconds)} s (load average {load_average()})", flush=True)
        with running_collection(options.binary, folder, embedding | settings) as collection:
            info = collection.describe()
            if (info["store"], info["chunks"]) != (store, len(chunks)):
                sys.exit(f"Expected {len(chunks):,} chunks in the {store} store, but the collection is {info}.")
            (cold, _), _ = timed_searches(collection, [first_question], "hybrid")
            print(f"First search after a restart: {number(cold)} ms (load average {load_average()})\n")
            head("search", "p50, ms", "p95, ms", f"{TINY_CHUNKS} chunks: p50, ms", "p95, ms", "load average")
            for title, workload in workloads.items():
                latency, results[title] = timed_searches(collection, *workload)
                row(title, *map(number, latency + overhead[title]), load_average())
                if title in MODES:
                    goals.at_most(f"{store}, {title} search, p95", latency[1], 100, " ms")
            stages["after a restart and all searches"] = memory(collection)

    matches = exact_matches(corpus, chunks, workloads["vector"][0], results["vector"])
    print(f"\nVector results that match an exact scan: {matches / options.searches:.2f} of the top 5\n")
    head("resident memory, MB", "worker", "silo", "added to the worker", "added to the silo")
    row(f"with {TINY_CHUNKS} chunks", *map(number, baseline), "", "")
    for stage, sizes in stages.items():
        row(stage, *map(number, sizes), *(f"{size - base:,.0f}" for size, base in zip(sizes, baseline, strict=True)))


def main():
    arguments = argument_parser("Vector store benchmark: search latency and memory.")
    arguments.add_argument("--chunks", type=int, default=100_000, help="chunks in the collection (default 100,000)")
    arguments.add_argument("--searches", type=int, default=200, help="searches of each kind (default 200)")
    arguments.add_argument("--data-dir", type=pathlib.Path, help="keep the data here, and keep the database")
    arguments.add_argument("--skip-load", action="store_true", help="search the data of an earlier run in --data-dir")
    options = arguments.parse_args()
    stores = selected_stores(options)
    for store in stores:
        has_data = bool(options.data_dir) and (options.data_dir / store).exists()
        if options.skip_load and not has_data:
            sys.exit(f"--skip-load needs the --data-dir of an earlier run with the {store} store.")
        if has_data and not options.skip_load:
            sys.exit(f"{options.data_dir / store} already exists. Pass --skip-load, or choose another directory.")
    corpus, goals = Corpus(), Goals()
    with embedding_server("clustered", corpus.embed) as embedding:
        for store in stores:
            measure(store, corpus, embedding, options, goals)
    goals.show()


if __name__ == "__main__":
    main()
