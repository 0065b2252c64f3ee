// Checks that code written against the declarations of an earlier TypeScript package compiles with the current ones.
//   node declarations.mjs OLD NEW    two directories of ci/suites/typescript-client/build
// The old tests use only some exports, so this generates a program that uses all of them.
import { cpSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join, resolve } from "node:path";
import process from "node:process";

const [old, current] = process.argv.slice(2).map((directory) => resolve(directory));
// The compiler of that release: its programs were written for it, and TypeScript 7 lacks this API.
const ts = createRequire(join(old, "package.json"))("typescript");
const { options } = ts.convertCompilerOptionsFromJson(
  { strict: true, noEmit: true, skipLibCheck: true, target: "es2022", module: "nodenext", lib: ["es2022", "dom"], types: [] },
  current,
);
const host = ts.createCompilerHost(options);
// A private member would make a class incompatible with every other version of itself.
host.readFile = (path) => {
  const text = ts.sys.readFile(path);
  return path.includes("/node_modules/") ? text : text?.replace(/^\s*(#private|private (?!constructor).*);$/gm, "");
};

/** Members that cannot have the types of all releases at once, by release and interface. */
const EXEMPT = {
  // 0.4.0 added "snapshot" and "forbidden". Its programs name them, and an exhaustive switch of 0.3.0 lacks them.
  "0.3.0": { Update: "type" },
};

const manifestOf = (directory) => JSON.parse(readFileSync(join(directory, "package.json"), "utf8"));
const entriesOf = ({ exports }) => (exports.types ? { ".": exports } : exports);
const [release, entries, replacements] = [manifestOf(old).version, entriesOf(manifestOf(old)), entriesOf(manifestOf(current))];

/** Statements that compile only if the current export can replace the old one, which is named `OldNAME`. */
function usesOf(name, declaration, isValue) {
  const parameters = declaration.typeParameters ? `<${declaration.typeParameters.map(() => "any")}>` : "";
  const [before, now] = [`Old${name}${parameters}`, `${name}${parameters}`];
  const uses = isValue ? [`export const value${name}: typeof Old${name} = ${name};`] : [];
  if (ts.isTypeAliasDeclaration(declaration) || name.endsWith("Options")) {
    // Applications provide these, so all old values must be accepted.
    uses.push(`export const write${name} = (it: ${before}): ${now} => it;`);
  } else if (ts.isInterfaceDeclaration(declaration) || ts.isClassDeclaration(declaration)) {
    // Applications receive these, so each member must still have its type.
    const members = `Omit<Members<${before}>, "${EXEMPT[release]?.[name] ?? ""}">`;
    uses.push(`export const read${name} = (it: Members<${now}>): ${members} => it;`);
  }
  return uses;
}

// Below the current package, both versions import the same dependencies.
const copy = join(current, "old");
rmSync(copy, { recursive: true, force: true });
cpSync(join(old, "dist"), join(copy, "dist"), { recursive: true });
const program = ts.createProgram(Object.values(entries).map(({ types }) => join(copy, types)), options, host);
const checker = program.getTypeChecker();

const [imports, uses] = [[], []];
for (const [entry, { types }] of Object.entries(entries)) {
  if (!replacements[entry]) throw new Error(`the package no longer exports ${entry}`);
  const module = checker.getSymbolAtLocation(program.getSourceFile(join(copy, types)));
  for (const exported of checker.getExportsOfModule(module)) {
    const { name } = exported;
    const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
    const [declaration] = symbol.declarations;
    const file = declaration.getSourceFile().fileName;
    const importCurrent = `import { ${name} } from "${join(current, replacements[entry].default)}";`;
    // Wherever an application names an export, it gets the current one. So must the other old declarations.
    const renamed = readFileSync(file, "utf8").replace(new RegExp(`^(export [a-z ]+ )${name}\\b`, "gm"), `$1Old${name}`);
    writeFileSync(file, `${renamed}\n${importCurrent}\nexport { ${name} };\n`);
    imports.push(importCurrent, `import { Old${name} } from "${file.replace(/\.d\.ts$/, ".js")}";`);
    uses.push(...usesOf(name, declaration, checker.getTypeOfSymbol(module).getProperty(name)));
  }
}

const file = join(copy, "uses.ts");
writeFileSync(file, [...imports, "type Members<T> = { [K in keyof T]-?: () => T[K] };", ...uses].join("\n"));
const errors = ts.getPreEmitDiagnostics(ts.createProgram([file], options, host));
process.stdout.write(ts.formatDiagnostics(errors, host));
console.log(`TypeScript declarations of ${release}: ${uses.length} uses, ${errors.length} errors`);
if (errors.length || !uses.length) process.exitCode = 1;
