"""Quick tests, which start no server: the notation works, and the pages follow it."""

import re
import unittest

import output
import page
from main import DOCS, HERE, all_pages, files_of

# Blocks that cannot run here. Raise a number only for a command that needs what the test machines lack.
UNTESTED = {"operating/install.md": 2, "operating/kubernetes.md": 9, "migrating/applications.md": 1}

PAGE = """# Title
<!-- scene: start -->
1. Do it.

   ```sh exit=1
   # a comment
   do
   ```

   ```text
   done
   ```

```sh untested
skip
```
<!-- test: hidden -->
```sh
quiet
```
"""


class Notation(unittest.TestCase):
    def test_blocks_in_lists_are_steps_with_their_output(self) -> None:
        [scene] = page.scenes(PAGE)
        self.assertEqual([step.block.text for step in scene.steps], ["start\n", "# a comment\ndo\n", "hidden\n", "quiet\n"])
        self.assertEqual([step.output and step.output.text for step in scene.steps], [None, "done\n", None, None])

    def test_no_block_escapes_the_test_unmarked(self) -> None:
        for text in ("```sh\na\n```", "<!-- scene: -->\n```text\na\n```", "<!-- scene: -->\n```sh untestd\na\n```"):
            self.assertRaises(page.PageError, page.scenes, text)

    def test_an_update_replaces_an_output_or_adds_one(self) -> None:
        steps = page.scenes(PAGE)[0].steps
        updated = page.scenes(page.with_outputs(PAGE, [(steps[1], "a\nb\n"), (steps[3], "c\n")]))[0].steps
        self.assertEqual([step.output.text for step in updated if step.output], ["a\nb\n", "c\n"])


class Outputs(unittest.TestCase):
    def test_ids_times_and_sizes_vary_but_counts_and_addresses_do_not(self) -> None:
        shown = "2-9  2026-12-29T12:39:20.869Z  4.0 KiB  2000  4294967296  10.0.0.1"
        printed = "13-70 2027-01-01T00:00:00.000Z 12 B 2000 4294967296 10.0.0.1"
        self.assertIsNotNone(output.match(shown, printed, []))
        for right, wrong in (("2000", "2001"), ("4294967296", "2147483648"), ("10.0.0.1", "10.0.0.2"), ("12 B", "none")):
            self.assertIsNone(output.match(shown, printed.replace(right, wrong), []), wrong)
        self.assertIsNotNone(output.match(shown, printed.replace("2000", "2001"), ["numbers"]))
        self.assertIsNotNone(output.match("ok, revision 31327065508297", "ok, revision 3", []))

    def test_every_line_counts_unless_the_page_leaves_it_out(self) -> None:
        self.assertIsNone(output.match("a", "warning\na", []))
        self.assertIsNone(output.match("", "a", []))
        self.assertIsNotNone(output.match("…\na …", "warning\na b", []))
        self.assertIsNone(output.match("a\nx,y", "y,x\na", []))
        self.assertIsNotNone(output.match("a\nx,y", "y,x\na", [], unordered=True))

    def test_can_stop_may_wait_before_it_agrees(self) -> None:
        self.assertIsNotNone(output.match("n1 can stop: …", "waiting for redis\nwaiting for system\nn1 can stop: yes", []))
        self.assertIsNone(output.match("a", "waiting for redis\na", []))

    def test_later_commands_get_the_ids_that_were_printed(self) -> None:
        values = output.match("2-9 FLUSHALL", "3-17 FLUSHALL", []) or {}
        self.assertEqual(output.substitute("restore --before 2-9 --other 12-9", values), "restore --before 3-17 --other 12-9")


class Pages(unittest.TestCase):
    def test_each_page_follows_the_notation_and_few_blocks_are_untested(self) -> None:
        for name in all_pages():
            with self.subTest(name):
                texts = [path.read_text() for path in files_of(name)]
                scenes = [scene for text in texts for scene in page.scenes(text)]
                untested = [block for text in texts for block in page.blocks(text) if "untested" in block.options]
                self.assertTrue(scenes or name in UNTESTED)
                self.assertLessEqual(len(untested), UNTESTED.get(name, 0))

    def test_each_recipe_for_redis_and_memcached_is_run(self) -> None:
        runner = (HERE.parent / "clients/recipes/main.py").read_text() + (HERE / "scenes.sh").read_text()
        for name in ("migrating/applications.md", "services/redis.md", "services/clients.md"):
            for block in page.blocks((DOCS / name).read_text()):
                is_code = block.language not in ("heading", "scene", "test", "sh", "text")
                if is_code and re.search("redis|memcache|sentinel|6379", block.text, re.IGNORECASE):
                    self.assertTrue("file" in block.options and block.options["file"] in runner, f"{name}:{block.start + 1} is not run")


if __name__ == "__main__":
    unittest.main()
