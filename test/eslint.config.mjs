// SPDX-License-Identifier: Apache-2.0
// For scripts/lint.
import js from "@eslint/js";
import {defineConfig} from "eslint/config";
import typescript from "typescript-eslint";

export default defineConfig(
    js.configs.recommended,
    typescript.configs.recommended,
    {
        languageOptions: {
            globals: {
                console: "readonly",
                process: "readonly",
                Buffer: "readonly",
                setTimeout: "readonly",
                clearTimeout: "readonly",
            },
        },
        rules: {
            "@typescript-eslint/no-unused-vars": [
                "error",
                {caughtErrors: "none", argsIgnorePattern: "^_", varsIgnorePattern: "^_"},
            ],
        },
    },
    {
        files: ["**/src/cli/web/page/*.js"], // in browsers
        languageOptions: {
            globals: {
                document: "readonly",
                location: "readonly",
                history: "readonly",
                sessionStorage: "readonly",
                localStorage: "readonly",
                fetch: "readonly",
                URLSearchParams: "readonly",
                TextDecoder: "readonly",
                performance: "readonly",
                requestAnimationFrame: "readonly",
                ResizeObserver: "readonly",
                matchMedia: "readonly",
                getComputedStyle: "readonly",
                devicePixelRatio: "readonly",
                setInterval: "readonly",
                clearInterval: "readonly",
                HTMLInputElement: "readonly",
            },
        },
    },
);
