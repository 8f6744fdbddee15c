# `make docs` builds the manual into build/site.
site_name: Matriarch
site_description: A command and a Kubernetes operator for SQLite and PostgreSQL
site_dir: build/site

theme:
  name: material
  font: false # load nothing from other hosts
  features: [content.code.copy, navigation.sections, navigation.top, search.highlight]

plugins: [search]
hooks:
  - dev/generate/navigation.py # the navigation follows the table in docs/README.md
  - dev/generate/redirects.py

markdown_extensions:
  - tables
  - toc: {permalink: true}
  - pymdownx.highlight
  - pymdownx.superfences

validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn

# The page on alerts links to each runbook.
not_in_nav: |
  /runbooks/
