-- AlterTable
ALTER TABLE "Project" ADD COLUMN "stars" INTEGER NOT NULL DEFAULT 0;

-- CreateIndex
CREATE INDEX "idx_project_stars" ON "Project"("stars");
