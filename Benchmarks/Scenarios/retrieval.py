"""The recall of keyword, vector and hybrid search in Orchestra's own documentation.

Each line of retrieval-questions.jsonl has a paraphrased question, the file that answers it, and a phrase of the answer.
The questions were written before any search had run. Do not change them, and do not tune the ranking on them.

* Passage level: one of the best five passages is from the right file and contains the phrase.
* File level: one of the best five passages is from the right file.

The mean reciprocal rank (MRR) counts a question without such a passage as 0. The embeddings come from the model
sentence-transformers/all-MiniLM-L6-v2, which the script downloads from Hugging Face.

    Benchmarks/run retrieval [--binary B] [--revision R] [--postgres URL] [--store S]
"""

import json
import pathlib
import subprocess
import sys
import tempfile

import huggingface_hub
import numpy
import onnxruntime
import tokenizers
from shared.knowledge import MODES, argument_parser, embedding_server, running_collection, selected_stores, storage
from shared.report import ROOT, head, row

PRODUCTS = ["chaos-orchestra"]
SETUP = "--tests"
REQUIREMENTS = "retrieval-requirements.txt"

MODEL = "sentence-transformers/all-MiniLM-L6-v2"
# An ONNX export of the same model, for mirrors that have only the original's PyTorch weights.
EXPORT = "Xenova/all-MiniLM-L6-v2"
MAXIMUM_TOKENS = 256
# The commit whose documentation the questions were written for.
REVISION = "c5208e3"


class Model:
    """The embedding model, with the mean pooling that sentence-transformers applies to it."""

    def __init__(self):
        try:
            self.repository, weights = MODEL, huggingface_hub.hf_hub_download(MODEL, "onnx/model.onnx")
        except (OSError, huggingface_hub.errors.EntryNotFoundError):
            self.repository, weights = EXPORT, huggingface_hub.hf_hub_download(EXPORT, "onnx/model.onnx")
        # Requests already run in parallel, and the runtime's own threads would spin while the cluster needs the cores.
        settings = onnxruntime.SessionOptions()
        settings.intra_op_num_threads = 1
        self.session = onnxruntime.InferenceSession(weights, settings)
        tokenizer = tokenizers.Tokenizer.from_file(huggingface_hub.hf_hub_download(self.repository, "tokenizer.json"))
        tokenizer.truncation, tokenizer.padding = tokenizers.Truncation(MAXIMUM_TOKENS), None
        self.tokenizer = tokenizer.compile()
        self.cache = {}

    def embed(self, texts):
        for text in set(texts) - set(self.cache):
            ids = numpy.array([self.tokenizer.encode(text).ids], dtype=numpy.int64)
            inputs = {"input_ids": ids, "attention_mask": numpy.ones_like(ids), "token_type_ids": numpy.zeros_like(ids)}
            vector = self.session.run(None, inputs)[0][0].mean(axis=0)
            self.cache[text] = vector / numpy.linalg.norm(vector)
        return [self.cache[text] for text in texts]


def documentation(revision, scratch):
    """Returns the folder with the documentation of a revision, and a description of its origin."""
    archive = subprocess.run(["git", "-C", ROOT, "archive", revision or REVISION, "docs"], capture_output=True)
    if archive.returncode == 0:
        subprocess.run(["tar", "-x", "-C", scratch], input=archive.stdout, check=True)
        return pathlib.Path(scratch, "docs"), f"commit {revision or REVISION}"
    if revision:
        sys.exit(f"Cannot read docs/ at {revision}: {archive.stderr.decode().strip()}")
    return ROOT / "docs", f"the work tree, because commit {REVISION} is unavailable"


def contains(text, phrase):
    return " ".join(phrase.split()) in " ".join(text.split())


def ranks(question, passages):
    """Returns the rank of the first right passage and of the first right file. Each is None if there is no match."""
    in_file = [(rank, passage) for rank, passage in enumerate(passages, 1) if passage["source"] == question["file"]]
    with_phrase = [rank for rank, passage in in_file if contains(passage["text"], question["phrase"])]
    return min(with_phrase, default=None), in_file[0][0] if in_file else None


def scores(found):
    """Returns the table cells for recall and MRR, given the rank for each question."""
    hits = [rank for rank in found if rank]
    return f"{len(hits) / len(found):.2f} ({len(hits)})", f"{sum(1 / rank for rank in hits) / len(found):.3f}"


def main():
    arguments = argument_parser("Retrieval benchmark: recall at 5 with a real embedding model.")
    arguments.add_argument("--revision", help=f"the Git revision of docs/ (default {REVISION}, or else the work tree)")
    options = arguments.parse_args()
    stores, model, rows = selected_stores(options), Model(), []
    questions = [
        json.loads(line) for line in (ROOT / "Benchmarks/Scenarios/retrieval-questions.jsonl").read_text().splitlines()
    ]
    with tempfile.TemporaryDirectory() as scratch, embedding_server(MODEL, model.embed) as embedding:
        docs, origin = documentation(options.revision, scratch)
        for question in questions:
            file = docs.parent / question["file"]
            if not file.exists() or not contains(file.read_text(), question["phrase"]):
                print(f'{question["file"]} does not contain "{question["phrase"]}".', file=sys.stderr)
        for store in stores:
            with (
                storage(store, options.postgres) as (folder, settings),
                running_collection(options.binary, folder, embedding | settings) as collection,
            ):
                collection.add(docs)
                info = collection.describe()
                for mode in MODES:
                    found = [ranks(question, collection.search(question["question"], mode)) for question in questions]
                    by_passage, by_file = zip(*found, strict=True)
                    rows.append((info["store"], mode, *scores(by_passage), *scores(by_file)))

    print(f"\nRetrieval: {len(questions)} questions, {info['documents']} files and {info['chunks']} chunks of {origin}")
    print(f"Model: onnx/model.onnx of {model.repository}\n")
    head("store", "search", "passage recall at 5", "passage MRR", "file recall at 5", "file MRR")
    for cells in rows:
        row(*cells)


if __name__ == "__main__":
    main()
