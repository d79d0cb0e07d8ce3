import { expect, test } from "vitest";
import { LineSplitter } from "./lines";
import { LogBuffer } from "./log";

const at = (seconds: string, text: string) => `2026-01-01T00:00:${seconds}Z ${text}`;
const texts = (buffer: LogBuffer) => buffer.lines.map(({ text }) => text);

test("lines span chunks and have a bounded length", () => {
  const splitter = new LineSplitter(4);
  expect(["a", "b\nlong", "er", "\nc"].flatMap((chunk) => splitter.push(chunk))).toEqual(["ab", "long…"]);
  expect(splitter.flush()).toEqual(["c"]);
});

test("a resumed stream repeats no line and loses none", () => {
  const buffer = new LogBuffer();
  const old = [at("01", "a"), at("01.5", "b"), at("01.5", "b")];
  buffer.append(old);
  expect(buffer.resume()).toBe("2026-01-01T00:00:01Z");
  buffer.append([...old, at("01.5", "c"), at("01.51", "d")]);
  expect(texts(buffer)).toEqual(["a", "b", "b", "c", "d"]);
});

test("the buffer keeps the newest lines, without escape sequences", () => {
  const buffer = new LogBuffer(2);
  buffer.append([at("01", "a"), at("02", "\x1b[31m<b>red</b>\x1b[0m\r"), "no timestamp"]);
  expect(texts(buffer)).toEqual(["<b>red</b>", "no timestamp"]);
});
