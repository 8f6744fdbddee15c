# Development tasks for a checkout of this project. Run `make` to list them.
SHELL := /bin/sh
.DEFAULT_GOAL := help
PYTHON_ENV := .venv/bin/python
NAME ?= dev
UV := 0.13.9
export PYTHONPATH := operator:.
# Many container images set it. Then each of the thousands of processes of a test run compiles all that it imports.
unexport PYTHONDONTWRITEBYTECODE
# Options of the image build, which dev/containers/images.py reads.
ifneq ($(filter-out 0,$(REFRESH)),)
export MATRIARCH_REFRESH := 1
endif
ifdef PACKAGES
export MATRIARCH_PACKAGES := $(PACKAGES)
endif
ifdef PACKAGE_SOURCE
export MATRIARCH_PACKAGE_SOURCE := $(PACKAGE_SOURCE)
endif
ifdef PLATFORM
export MATRIARCH_PLATFORM := $(PLATFORM)
endif
# `su` without a login leaves these out, and kubebox's tools are there.
export PATH := $(PATH):/usr/sbin:/sbin

.PHONY: help venv setup lock images release cluster cluster-down install sample bucket generate docs check unit model test test-area test-long test-results test-faults fuzz kills demo failover creation clean

help: ## show this help
	@echo "make TARGET"
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/^([a-z0-9-]+):.*## (.*)/  \1|\2/' | \
		awk -F'|' '{printf "%-14s %s\n", $$1, $$2}'
	@echo
	@echo "NAME=dev names the cluster. CLUSTER=existing uses the one in KUBECONFIG. CLUSTER=kind or CLUSTER=kubebox"
	@echo "sets the type. Default: kind if Docker runs and kind is installed, otherwise kubebox (Linux, root). See dev/README.md."
	@echo "make install POSTGRES_18=1 also builds and loads the PostgreSQL 18 image."
	@echo 'make images, install and release take PACKAGE_SOURCE=pgdg, REFRESH=1, PACKAGES="a b" and PLATFORM=linux/amd64.'
	@echo "make release CITUS=1 also publishes the image for sharded clusters."
	@echo "docs/cluster/install.md explains these and the other options of make release."

venv:
	@dev/setup.sh venv

setup: ## install the Python packages into .venv; for kubebox also Debian packages, Kubernetes and other programs
	@dev/setup.sh venv cluster

lock: ## resolve the dependencies of pyproject.toml into requirements/*.txt again
	@python3 -m venv build/lock && build/lock/bin/pip install --quiet uv==$(UV)
	@echo "uv==$(UV)" | build/lock/bin/uv pip compile --quiet --universal --generate-hashes --no-emit-index-url \
		--no-header --output-file requirements/uv.txt -
	@compile="build/lock/bin/uv pip compile --quiet --universal --python-version 3.11 --generate-hashes \
		--no-emit-index-url --no-header --output-file" && \
		$$compile requirements/operator.txt --group operator-image && \
		$$compile requirements/postgres.txt --group postgres-image && \
		$$compile requirements/docs.txt --group docs && \
		$$compile requirements/api-fuzzer.txt --group api-fuzzer && \
		$$compile requirements/wagtail.txt --group wagtail && \
		$$compile requirements/wagtail-7.txt --group wagtail-7 && \
		$$compile requirements/oscar.txt --group oscar && \
		$$compile requirements/tpch.txt --group tpch && \
		$$compile requirements/cli.txt pyproject.toml && \
		$$compile requirements/dev.txt --extra dev pyproject.toml

images: ## build the images postgres, postgres-18 and operator
	@dev/setup.sh venv builder
ifeq ($(CLUSTER),existing)
	@platform=$$($(PYTHON_ENV) -m dev.existing) && MATRIARCH_PLATFORM=$$platform $(PYTHON_ENV) -m dev.images build all
else
	@$(PYTHON_ENV) -m dev.images build all
endif

release: ## push the images and the chart to REGISTRY=host/path, and write install.yaml and the wheel into dist/
	$(if $(REGISTRY),,$(error name a registry, as in: make release REGISTRY=registry.example.com/matriarch))
	@dev/setup.sh venv builder skopeo
	@$(PYTHON_ENV) -m dev.publishing.release --registry="$(REGISTRY)" --rebuild="$(REBUILD)" $(if $(DIST),--out="$(DIST)") \
		$(if $(filter 0,$(POSTGRES_18)),--without-18) $(if $(filter-out 0,$(PLAIN_HTTP)),--plain-http) \
		$(if $(filter-out 0,$(PUSHED)),--pushed) $(if $(filter-out 0,$(CITUS)),--citus)

cluster: setup ## start a local three-node Kubernetes cluster, or reuse the running one
	@path=$$($(PYTHON_ENV) -m dev.cluster up --name $(NAME)) && echo "export KUBECONFIG=$$path"

install: setup ## build the images, load them into that cluster, and install the operator with Helm
	@$(PYTHON_ENV) -m dev.install --name $(NAME) $(if $(filter-out 0,$(POSTGRES_18)),--postgres-18)

sample: ## build the image of the quickstart's Prisma application, and load it into that cluster
	@dev/setup.sh venv builder
	@$(PYTHON_ENV) -m dev.codepal.image --name $(NAME)

bucket: venv ## run a temporary S3 server in that cluster, for the quickstart
	@$(PYTHON_ENV) -m dev.clusters.bucket --name $(NAME)

cluster-down: venv ## remove the cluster NAME with its data; without NAME, those of make install and make demo
	@for name in $(if $(filter file,$(origin NAME)),dev demo,$(NAME)); do \
		$(PYTHON_ENV) -m dev.cluster down --name $$name || exit; done
ifeq ($(CLUSTER),existing)
	@$(PYTHON_ENV) -m dev.clusters.uninstall
endif

generate: venv ## regenerate the CRDs and the reference documentation
	@$(PYTHON_ENV) -m dev.generate.files
	@$(PYTHON_ENV) -m dev.generate.openapi

docs: ## build the manual as a site with search, in build/site
	@dev/setup.sh docs
	@build/docs-venv/bin/mkdocs build --strict
	@echo "To read it: python3 -m http.server --bind 127.0.0.1 --directory build/site"

check: venv ## linters, types, import rules, generated files, links, test areas, unit tests, chart; no cluster, no root
	@$(PYTHON_ENV) -m dev.testing check

unit: venv ## run only the unit tests
	@$(PYTHON_ENV) -m pytest -q tests/unit

model: ## check the protocol's formal model and its mutants (Spin): ARGS="--quick", ARGS="--trail NAME"
	@dev/setup.sh packages venv
	@$(PYTHON_ENV) -m model.check $(ARGS)

test: ## static checks, set-up and the core tests, within 30 minutes; uses its own cluster named `test`
	@dev/setup.sh tests
	@$(PYTHON_ENV) -m dev.testing test

test-area: ## the other tests, by area or folder: AREA="agent tests/web", ARGS="-k lease" for pytest; without AREA it lists the areas
	@dev/setup.sh tests
	@$(PYTHON_ENV) -m dev.testing area $(AREA) -- $(ARGS)

test-long: ## all tests; takes hours, and resumes from tests/results.json; SINCE=COMMIT keeps passes since that commit
	@dev/setup.sh tests
	@$(PYTHON_ENV) -m dev.testing long $(if $(SINCE),--since="$(SINCE)")

test-results: venv ## show each test folder's latest run, and fail unless all have passed; also takes SINCE=COMMIT
	@$(PYTHON_ENV) -m dev.testing results $(if $(SINCE),--since="$(SINCE)")

demo: ## the whole product in one run: install, load, failover, backup, restore; without Kubernetes, the SQLite tour
	@dev/setup.sh demo
	@$(PYTHON_ENV) -m dev.demo

failover: ## measure write downtime and check for lost writes: ARGS="--fault pid1-kill --runs 10", ARGS=--help
	@python3 bench/failover.py $(ARGS)

test-faults: setup ## check histories under injected faults: ARGS="--seed 7 --hours 4", ARGS="--mutant no-cut", ARGS=--help
	@$(PYTHON_ENV) -m bench.history $(ARGS)

fuzz: venv ## fuzz everything that reads a store, by coverage: ARGS="--minutes 60", ARGS=--report, ARGS=--help
	@$(PYTHON_ENV) -m tests.fuzz.run $(ARGS)

kills: setup ## SIGKILL backups and the archiver at random times: ARGS="--kills 200 --folder DIR" resumes the run in DIR
	@$(PYTHON_ENV) -m tests.postgres.backup.killing $(ARGS)

creation: setup ## measure cluster creation time, on the Kubernetes of make demo or make failover: ARGS="--runs 5"
	@$(PYTHON_ENV) -m bench.cluster.creation $(ARGS)

clean: ## remove build output from this folder; keep clusters and the cache
	@rm -rf build dist .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis
	@find operator dev tests bench model -name __pycache__ -type d -prune -exec rm -r {} +
