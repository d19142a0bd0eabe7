"""Updates the generated pages of the manual."""

from deploy.reference import DOCS, PAGES, render

if __name__ == "__main__":
    for page in PAGES:
        (DOCS / page).write_text(render(page), "utf-8")
